package main

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"
	corev1client "k8s.io/client-go/kubernetes/typed/core/v1"

	"example.com/typedqueue/internal/check"
)

// This file tests what becomes of a copy whose original is not in the mirror's cache.

var (
	liveOriginal = newConfigMap(from, map[string]string{roleLabel: "original"})
	liveCopy     = newConfigMap(to, map[string]string{sourceLabel: from})
	errNotFound  = apierrors.NewNotFound(corev1.Resource("configmaps"), liveOriginal.Name)
)

func TestCopyIsKeptWhileCacheLacksItsLiveOriginal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := newLaggingServer()
		server[from].answerGet(liveOriginal, nil)
		controller := startController(t, server)

		synctest.Sleep(5 * time.Minute)
		server[from].events.Add(liveOriginal)
		synctest.Wait()
		gets := server[from].gets.Load()
		synctest.Sleep(5 * time.Minute)

		check.Equal(t, "deletions", server[to].deletions.Load(), 0)
		check.Equal(t, "calls to Get after the cache has caught up", server[from].gets.Load()-gets, 0)
		check.Equal(t, "log", controller.log.Lines(), nil)
	})
}

func TestCopyIsDeletedIfServerHasNoOriginal(t *testing.T) {
	tests := map[string]struct {
		original *corev1.ConfigMap
		err      error
	}{
		"gone":         {err: errNotFound},
		"no label":     {original: newConfigMap(from, nil)},
		"another role": {original: newConfigMap(from, map[string]string{roleLabel: "retired"})},
	}
	for name, tt := range tests {
		check.Bubble(t, name, func(t *testing.T) {
			server := newLaggingServer()
			server[from].answerGet(tt.original, tt.err)
			startController(t, server)

			synctest.Wait()
			check.Equal(t, "deletions", server[to].deletions.Load(), 1)
		})
	}
}

// No event enqueues the key again.
func TestCopyIsDeletedIfOriginalGoesBeforeCacheSeesIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := newLaggingServer()
		server[from].answerGet(liveOriginal, nil)
		startController(t, server)

		synctest.Sleep(time.Minute)
		check.Equal(t, "deletions while the original exists", server[to].deletions.Load(), 0)

		server[from].answerGet(nil, errNotFound)
		synctest.Sleep(10 * time.Second)
		check.Equal(t, "deletions once it is gone", server[to].deletions.Load(), 1)
	})
}

func TestCopyIsKeptWhileGetFails(t *testing.T) {
	errs := map[string]error{
		"forbidden":   apierrors.NewForbidden(corev1.Resource("configmaps"), liveOriginal.Name, errors.New("no role")),
		"unavailable": apierrors.NewServiceUnavailable("etcd is unavailable"),
		"deadline":    context.DeadlineExceeded,
	}
	for cause, err := range errs {
		check.Bubble(t, cause, func(t *testing.T) {
			server := newLaggingServer()
			server[from].answerGet(nil, err)
			controller := startController(t, server)

			synctest.Sleep(time.Minute)
			check.Equal(t, "deletions while Get fails", server[to].deletions.Load(), 0)
			if log := strings.Join(controller.log.Lines(), "\n"); !strings.Contains(log, cause) {
				t.Errorf("log = %q, want %q", log, cause)
			}

			server[from].answerGet(nil, errNotFound)
			synctest.Sleep(5 * time.Minute)
			check.Equal(t, "deletions once it works", server[to].deletions.Load(), 1)
		})
	}
}

func newConfigMap(namespace string, labels map[string]string) *corev1.ConfigMap {
	return &corev1.ConfigMap{Namespace: namespace, Name: "config", Labels: labels}
}

// A laggingServer has a client for each namespace. It lists a copy, but no original.
type laggingServer map[string]*scriptedClient

func newLaggingServer() laggingServer {
	return laggingServer{
		from: {events: watch.NewFake()},
		to:   {events: watch.NewFake(), listed: []corev1.ConfigMap{*liveCopy}, current: liveCopy},
	}
}

func (s laggingServer) ConfigMaps(namespace string) corev1client.ConfigMapInterface {
	return s[namespace]
}

// A scriptedClient serves one list and one watch, which need not agree with its Get.
type scriptedClient struct {
	corev1client.ConfigMapInterface // nil, so any other request panics

	listed          []corev1.ConfigMap
	events          *watch.FakeWatcher
	gets, deletions atomic.Int64

	mu      sync.Mutex // guards the results of Get, below
	current *corev1.ConfigMap
	err     error
}

// answerGet sets the results of Get.
func (c *scriptedClient) answerGet(current *corev1.ConfigMap, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.current, c.err = current, err
}

func (c *scriptedClient) Get(_ context.Context, name string, options metav1.GetOptions) (*corev1.ConfigMap, error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.gets.Add(1)
	mayBeStale := options.ResourceVersion != ""
	if mayBeStale || name != liveOriginal.Name {
		return nil, errNotFound
	}
	return c.current, c.err
}

func (c *scriptedClient) Delete(context.Context, string, metav1.DeleteOptions) error {
	c.deletions.Add(1)
	return nil
}

func (c *scriptedClient) List(context.Context, metav1.ListOptions) (*corev1.ConfigMapList, error) {
	return &corev1.ConfigMapList{Items: c.listed}, nil
}

func (c *scriptedClient) Watch(context.Context, metav1.ListOptions) (watch.Interface, error) {
	return c.events, nil
}

func (*scriptedClient) IsWatchListSemanticsUnSupported() bool { return true }

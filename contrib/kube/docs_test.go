package kube_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/util/workqueue"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/controller"
	"sigs.k8s.io/controller-runtime/pkg/reconcile"

	"example.com/typedqueue"
	"example.com/typedqueue/contrib/kube"
)

func readFile(t *testing.T, name string) string {
	t.Helper()
	data, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	return string(data)
}

// codeBlocks returns the fenced blocks of a language in a Markdown file.
func codeBlocks(t *testing.T, file, language string) []string {
	t.Helper()
	fence := regexp.MustCompile("(?s)```" + language + "\n(.*?)```")

	var blocks []string
	for _, match := range fence.FindAllStringSubmatch(readFile(t, file), -1) {
		blocks = append(blocks, match[1])
	}
	if len(blocks) == 0 {
		t.Fatalf("%s has no %s blocks", file, language)
	}
	return blocks
}

func TestDocumentedGoCodeIsTested(t *testing.T) {
	collapseSpace := func(code string) string { return strings.Join(strings.Fields(code), " ") }
	testFiles, err := filepath.Glob("*_test.go")
	if err != nil {
		t.Fatal(err)
	}
	var tested strings.Builder
	for _, file := range testFiles {
		tested.WriteString(collapseSpace(readFile(t, file)))
	}

	for _, doc := range []string{"README.md", "../../docs/migrating.md"} {
		for _, block := range codeBlocks(t, doc, "go") {
			if !strings.Contains(tested.String(), collapseSpace(block)) {
				t.Errorf("%s has code that appears in no test:\n%s", doc, block)
			}
		}
	}
}

func TestInstallationCommandsWorkInNewModule(t *testing.T) {
	if testing.Short() {
		t.Skip("runs the go command and may download modules")
	}
	clone, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	parent := t.TempDir()
	if err := os.Symlink(clone, filepath.Join(parent, "typedqueue")); err != nil {
		t.Fatal(err)
	}
	dir := filepath.Join(parent, "app")
	if err := os.CopyFS(dir, os.DirFS("testdata/app")); err != nil {
		t.Fatal(err)
	}

	install := codeBlocks(t, "README.md", "sh")[0]
	for _, script := range []string{"go mod init example.com/app", install, "go build ."} {
		cmd := exec.CommandContext(t.Context(), "sh", "-ec", script)
		cmd.Dir = dir
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", script, err, out)
		}
	}
}

func TestBuilderAcceptsNewQueue(t *testing.T) {
	mgr := newManager(t)
	var reconciler reconcile.Func

	err := ctrl.NewControllerManagedBy(mgr).
		For(&corev1.Pod{}).
		WithOptions(controller.Options{NewQueue: kube.NewQueue[reconcile.Request]}).
		Complete(reconciler)
	if err != nil {
		t.Errorf("Complete() = %v, want nil", err)
	}
}

func newFairQueue(
	name string, limiter workqueue.TypedRateLimiter[reconcile.Request],
) workqueue.TypedRateLimitingInterface[reconcile.Request] {
	configure := func(q *typedqueue.RateLimitingQueue[reconcile.Request]) {
		q.MinInterval = time.Second
		q.GroupBy = func(req reconcile.Request) string { return req.Namespace }
		q.MaxPerGroup = 2
	}
	return kube.NewPriorityQueue(name, limiter, configure)
}

func TestFairQueueSpacesAttempts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newFairQueue("fair", nil)
		defer q.ShutDown()

		start := time.Now()
		for range 3 {
			q.Add(newRequest("a"))
			req, _ := q.Get()
			q.Done(req)
		}
		checkEqual(t, "time for three attempts", time.Since(start), 2*time.Second)
	})
}

func TestFairQueueLimitsWorkersPerNamespace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newFairQueue("fair", nil)
		defer q.ShutDown()

		for _, name := range []string{"a", "b", "c"} {
			q.Add(newRequest(name))
			go q.Get()
		}
		synctest.Wait()
		checkEqual(t, "requests still queued", q.Len(), 1)
	})
}

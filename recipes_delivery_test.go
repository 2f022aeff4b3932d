package typedqueue_test

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"testing"
	"time"

	"example.com/typedqueue"
)

func TestReloadOnChangeLoadsLastChangeDespiteErrors(t *testing.T) {
	runRecipe(t, func(t *testing.T) {
		changed := make(chan string)
		go func() {
			defer close(changed)
			for range 20 { // the last change is at 2.85s
				changed <- "config.json"
				time.Sleep(150 * time.Millisecond)
			}
		}()

		var loads []float64
		reloadOnChange(changed, func(string) error {
			loads = append(loads, elapsedSeconds())
			return errors.New("syntax error")
		})
		checkEqual(t, "loads", loads, []float64{2, 3.05})
	})
}

func TestWebhookRunnerThrottlesBacksOffAndGivesUp(t *testing.T) {
	runRecipe(t, func(t *testing.T) {
		var posts, deadLetters recorder[float64]
		client := clientFor(func(w http.ResponseWriter, req *http.Request) {
			posts.add(req.Host, elapsedSeconds())
			switch req.Host {
			case "shop":
				w.WriteHeader(http.StatusNoContent)
			case "gone":
				w.WriteHeader(http.StatusGone)
			default:
				w.WriteHeader(http.StatusServiceUnavailable)
			}
		})
		r := newWebhookRunner(client, func(url string, _ error) {
			deadLetters.add(url, elapsedSeconds())
		})
		go r.Run(t.Context())

		down := numbered("https://down-", 100)
		r.Queue.AddAll(down...)
		r.Queue.Add("https://gone")
		for range 15 { // the last event is at 1.4s
			r.Queue.AddAll("https://shop", "https://down-0")
			time.Sleep(100 * time.Millisecond)
		}
		r.Queue.Drain(t.Context())

		checkEqual(t, "posts to shop", posts.get("shop"), []float64{0, 1, 2})
		checkEqual(t, "posts to down-0", posts.get("down-0"),
			[]float64{0, 30, 90, 210, 450, 930, 1890, 3810})
		checkEqual(t, "dead letters for gone", deadLetters.get("https://gone"), []float64{0})
		for _, url := range down {
			checkEqual(t, "dead letters for "+url, deadLetters.get(url), []float64{3810})
		}
	})
}

func TestTenantRunnerIsolatesFailingBacklog(t *testing.T) {
	runRecipe(t, func(t *testing.T) {
		var calls recorder[float64]
		r := newTenantRunner(func(ctx context.Context, job tenantJob) error {
			calls.add(job.tenant, elapsedSeconds())
			if err := workFor(ctx, time.Second); err != nil {
				return err
			}
			if job.tenant == "large" {
				return errUnavailable
			}
			return nil
		})
		for id := range 10_000 {
			r.Queue.Add(tenantJob{tenant: "large", id: id})
		}
		for id := range 3 {
			r.Queue.Add(tenantJob{tenant: "small", id: id})
		}

		go r.Run(t.Context())
		time.Sleep(9500 * time.Millisecond)
		checkEqual(t, "calls for small", calls.get("small"), []float64{0, 0, 1})
		checkEqual(t, "number of calls for large", len(calls.get("large")), 20)
	})
}

func TestConfigPusherLeavesNoDeviceOnOldVersion(t *testing.T) {
	runRecipe(t, func(t *testing.T) {
		const lastVersion = 20
		var attempts, applied recorder[int]
		p := newConfigPusher(func(_ context.Context, c deviceConfig) error {
			time.Sleep(100 * time.Millisecond)
			if attempts.add(c.device, c.version)%2 == 1 {
				return errUnavailable
			}
			applied.add(c.device, c.version)
			return nil
		})
		go p.runner.Run(t.Context())

		devices := numbered("device-", 100)
		for version := 1; version <= lastVersion; version++ {
			for _, device := range devices {
				p.set(deviceConfig{device: device, version: version})
			}
			time.Sleep(250 * time.Millisecond)
		}
		p.runner.Queue.Drain(t.Context())

		for _, device := range devices {
			got := applied.get(device)
			if !slices.IsSorted(got) || !slices.Contains(got, lastVersion) {
				t.Errorf("%s applied %v, want ascending versions up to %d", device, got, lastVersion)
			}
		}
	})
}

func TestEventSenderSendsEachEventOnceInOrder(t *testing.T) {
	runRecipe(t, func(t *testing.T) {
		var attempts, received recorder[string]
		s := newEventSender(func(ctx context.Context, device, event string) error {
			time.Sleep(10 * time.Millisecond)
			switch n := attempts.add(device, event); {
			case n == 30:
				return workFor(ctx, time.Hour)
			case n%7 == 0:
				return errUnavailable
			}
			received.add(device, event)
			return nil
		})

		devices := numbered("device-", 100)
		events := numbered("event-", 50)
		go func() {
			defer s.queue.ShutDown()
			for _, event := range events {
				for _, device := range devices {
					s.add(device, event)
				}
				time.Sleep(45 * time.Millisecond)
			}
		}()
		if err := s.run(t.Context()); err != nil {
			t.Fatalf("run() = %v, want nil", err)
		}

		for _, device := range devices {
			checkEqual(t, "events of "+device, received.get(device), events)
		}
	})
}

func TestEventSenderSkipsOnlyTerminalEvent(t *testing.T) {
	runRecipe(t, func(t *testing.T) {
		var received []string
		s := newEventSender(func(_ context.Context, _, event string) error {
			if event == "fly" {
				return typedqueue.Terminal(errors.ErrUnsupported)
			}
			received = append(received, event)
			return nil
		})
		s.add("door", "open")
		s.add("door", "fly")
		s.add("door", "close")
		s.queue.ShutDown()

		if err := s.run(t.Context()); err != nil {
			t.Fatalf("run() = %v, want nil", err)
		}
		checkEqual(t, "events", received, []string{"open", "close"})
	})
}

func TestEventSenderKeepsUnsentEventsWhenCanceled(t *testing.T) {
	runRecipe(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 1500*time.Millisecond)
		defer cancel()

		s := newEventSender(func(ctx context.Context, _, _ string) error {
			return workFor(ctx, time.Second)
		})
		s.add("door", "open")
		s.add("door", "close")

		if err := s.run(ctx); err == nil {
			t.Fatal("run() = nil, want an error")
		}
		b, _ := s.queue.Get("door")
		checkEqual(t, "unsent events", b.events, []string{"close"})
	})
}

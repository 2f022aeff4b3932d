package typedqueue_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"
	"time"

	"example.com/typedqueue"
)

// newWebhookRunner returns a Runner that notifies the URLs in its queue, each
// at most once a second. A notification only says that there is something new
// to fetch, so one covers any number of events.
//
// If a subscriber is gone or has been failing for about an hour, the Runner
// calls deadLetter, possibly from several goroutines at once.
func newWebhookRunner(client *http.Client, deadLetter func(url string, err error)) *typedqueue.Runner[string] {
	var q typedqueue.RateLimitingQueue[string]
	q.MinInterval = time.Second
	q.Limiter = typedqueue.NewItemExponentialFailureRateLimiter[string](30*time.Second, time.Hour)

	return &typedqueue.Runner[string]{
		Queue: &q,
		Process: func(ctx context.Context, url string) error {
			return notifySubscriber(ctx, client, url)
		},
		Workers:     20,
		MaxAttempts: 8,
		Timeout:     10 * time.Second,
		OnFailure: func(f typedqueue.Failure[string]) {
			if f.Discarded {
				deadLetter(f.Item, f.Err)
			}
		},
	}
}

func notifySubscriber(ctx context.Context, client *http.Client, url string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, nil)
	if err != nil {
		return typedqueue.Terminal(err)
	}
	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	switch code := resp.StatusCode; {
	case code < 300:
		return nil
	case code == http.StatusGone:
		return typedqueue.Terminal(errors.New(resp.Status))
	default:
		// This includes 429. With RetryAfter, a subscriber could keep itself
		// in the queue forever.
		return errors.New(resp.Status)
	}
}

// This example notifies subscribers, with retries and dead letters.
func Example_webhooks() {
	subscriber := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		fmt.Println("notified", req.URL.Path)
	}))
	defer subscriber.Close()

	r := newWebhookRunner(subscriber.Client(), func(url string, err error) {
		fmt.Println("dead letter:", url, err)
	})

	// Save each event first, and then add its subscribers.
	r.Queue.Add(subscriber.URL + "/shop")
	r.Queue.Add(subscriber.URL + "/billing")
	r.Queue.Add(subscriber.URL + "/shop")

	// A service calls Run instead, and adds URLs while it runs.
	if err := r.RunUntilIdle(context.Background()); err != nil {
		log.Fatal(err)
	}
	// Unordered output:
	// notified /shop
	// notified /billing
}

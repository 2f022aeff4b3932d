package typedqueue_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"example.com/typedqueue"
)

// A tenantJob identifies a piece of work for one tenant.
type tenantJob struct {
	tenant string
	id     int
}

// newTenantRunner returns a Runner whose workers are shared fairly: tenants
// take turns, and none of them can occupy more than two workers.
func newTenantRunner(process func(context.Context, tenantJob) error) *typedqueue.Runner[tenantJob] {
	var q typedqueue.RateLimitingQueue[tenantJob]
	q.GroupBy = func(job tenantJob) string { return job.tenant }
	q.MaxPerGroup = 2

	return &typedqueue.Runner[tenantJob]{
		Queue:       &q,
		Process:     process,
		Workers:     16,
		MaxAttempts: 10,
		Timeout:     time.Minute,
	}
}

// This example serves many tenants from one queue, without letting the backlog
// of one delay the others.
func Example_tenants() {
	// Simulate a tenant whose jobs are stuck until Bob has been served.
	bobServed := make(chan struct{})
	r := newTenantRunner(func(ctx context.Context, job tenantJob) error {
		if job.tenant == "bob" {
			fmt.Println("bob was added last and finished first")
			close(bobServed)
		}
		<-bobServed
		return nil
	})

	for id := range 1000 {
		r.Queue.Add(tenantJob{tenant: "ann", id: id})
	}
	r.Queue.Add(tenantJob{tenant: "bob", id: 0})

	// A service calls Run instead, and adds jobs while it runs.
	if err := r.RunUntilIdle(context.Background()); err != nil {
		log.Fatal(err)
	}
	fmt.Println(r.Queue.Stats().Succeeded, "jobs succeeded")
	// Output:
	// bob was added last and finished first
	// 1001 jobs succeeded
}

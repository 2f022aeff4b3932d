package debugpage_test

import (
	"context"
	"log"
	"net/http"

	"example.com/typedqueue"
	"example.com/typedqueue/contrib/debugpage"
)

func Example() {
	var q typedqueue.RateLimitingQueue[string]
	p := &page.Page{
		Title: "Queues of my service",
		Hosts: []string{"queues.example.com"}, // besides localhost, for a proxy that authenticates users
	}
	if err := page.Watch(p, "orders", &q.Queue); err != nil { // before the first use of q
		log.Fatal(err)
	}
	go p.Record(context.Background()) // collects data for the charts

	http.Handle("/debug/queues", p)
	log.Fatal(http.ListenAndServe("localhost:8080", nil)) // reachable only from this machine
}

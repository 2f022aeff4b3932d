package main

import (
	"encoding/json"
	"log"
	"os"
	"strings"
)

// A report counts the queues that the tests created.
type report struct {
	Replaced    int // work queues that were typedqueue's
	Exercised   int // replaced queues that delivered at least one item
	CustomClock int // work queues that remained client-go's because of their clock
	CustomQueue int // work queues that remained client-go's because of their underlying queue
	Informers   int // informers that used typedqueue's DeltaFIFO
}

// readReport tallies the event log, to which the patched packages in every test
// process append one word per event.
func readReport(eventLog string) (report, error) {
	data, err := os.ReadFile(eventLog)
	if err != nil {
		return report{}, err
	}

	counts := make(map[string]int)
	for event := range strings.FieldsSeq(string(data)) {
		counts[event]++
	}
	return report{
		Replaced:    counts["replaced"],
		Exercised:   counts["exercised"],
		CustomClock: counts["custom-clock"],
		CustomQueue: counts["custom-queue"],
		Informers:   counts["informer"],
	}, nil
}

func (r report) print() {
	log.Printf("work queues replaced: %d, of which %d delivered items", r.Replaced, r.Exercised)
	if r.CustomClock > 0 {
		log.Printf("work queues not replaced because of a custom clock: %d", r.CustomClock)
	}
	if r.CustomQueue > 0 {
		log.Printf("work queues not replaced because of a custom underlying queue: %d", r.CustomQueue)
	}
	if r.Informers > 0 {
		log.Printf("informer queues replaced: %d", r.Informers)
	}
}

func (r report) writeJSON(file string) error {
	data, err := json.Marshal(r)
	if err != nil {
		return err
	}
	return os.WriteFile(file, data, 0o666)
}

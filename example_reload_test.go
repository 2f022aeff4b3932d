package typedqueue_test

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"example.com/typedqueue"
)

// reloadOnChange calls load for each file named on changed, once the file has
// stopped changing. It returns when changed is closed and the last change has
// been loaded.
func reloadOnChange(changed <-chan string, load func(file string) error) {
	const (
		wait    = 200 * time.Millisecond // since the latest change
		maxWait = 2 * time.Second        // since the first, if the changes never stop
	)
	ctx := context.Background()

	var q typedqueue.DelayingQueue[string]
	go func() {
		for file := range changed {
			q.Debounce(file, wait, maxWait)
		}
		q.Drain(ctx) // ShutDown would not wait for a debounced file
	}()

	for file := range q.Consume(ctx) {
		// An invalid file needs no retry, because fixing it is another change.
		if err := load(file); err != nil {
			log.Printf("keeping the previous version of %s: %v", file, err)
		}
	}
}

// This example reloads a configuration file once after a burst of changes.
func Example_reloadConfig() {
	type config struct{ Port int }
	var current atomic.Pointer[config]

	load := func(file string) error {
		data, err := os.ReadFile(file)
		if err != nil {
			return err
		}
		var c config
		if err := json.Unmarshal(data, &c); err != nil {
			return err
		}
		current.Store(&c)
		return nil
	}

	dir, err := os.MkdirTemp("", "example")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)

	// Simulate an editor that saves in three steps, and a file watcher.
	changed := make(chan string)
	go func() {
		defer close(changed)
		file := filepath.Join(dir, "config.json")
		for _, content := range []string{``, `{"Port":`, `{"Port": 8080}`} {
			if err := os.WriteFile(file, []byte(content), 0o666); err != nil {
				log.Fatal(err)
			}
			changed <- file
		}
	}()

	reloadOnChange(changed, load)
	fmt.Println("port:", current.Load().Port)
	// Output:
	// port: 8080
}

package typedqueue_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"example.com/typedqueue"
)

// A deviceConfig is the complete configuration of one device.
type deviceConfig struct {
	device  string
	version int
}

// A configPusher brings each device to its newest configuration, and skips the
// versions that are superseded before they are sent.
//
// The queue holds device names. If it held configurations or pointers to them,
// the retry of an old version could overwrite a newer one.
type configPusher struct {
	newest *typedqueue.Store[string, deviceConfig]
	runner *typedqueue.Runner[string]
}

// newConfigPusher returns a configPusher that retries push until it succeeds,
// however long a device is offline.
func newConfigPusher(push func(context.Context, deviceConfig) error) *configPusher {
	newest := typedqueue.NewStore(func(c deviceConfig) string { return c.device })
	runner := &typedqueue.Runner[string]{
		Queue: new(typedqueue.RateLimitingQueue[string]),
		Process: func(ctx context.Context, device string) error {
			c, ok := newest.Get(device)
			if !ok {
				return nil // the device has been removed
			}
			return push(ctx, c)
		},
		Workers: 16,
		Timeout: 10 * time.Second,
	}
	return &configPusher{newest: newest, runner: runner}
}

// set replaces the configuration of c's device. The last call wins.
func (p *configPusher) set(c deviceConfig) {
	// In the opposite order, a worker could push the old version and finish.
	p.newest.Add(c)
	p.runner.Queue.Add(c.device)
}

// This example sends only the newest configuration to each device.
func Example_newestConfig() {
	p := newConfigPusher(func(ctx context.Context, c deviceConfig) error {
		fmt.Println(c.device, "has version", c.version)
		return nil
	})
	p.set(deviceConfig{device: "door", version: 1})
	p.set(deviceConfig{device: "lamp", version: 1})
	p.set(deviceConfig{device: "door", version: 2})

	// A service calls Run instead, and calls set while it runs.
	if err := p.runner.RunUntilIdle(context.Background()); err != nil {
		log.Fatal(err)
	}
	// Unordered output:
	// door has version 2
	// lamp has version 1
}

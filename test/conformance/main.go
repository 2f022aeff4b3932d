// Conformance runs tests that other projects have written for code with client-go's work queues,
// once with these queues and once with typedqueue in their place. It compares the two test by test
// and writes CONFORMANCE.md. Run it in this directory:
//
//	go run . [-faults] [SUITE...]
package main

import (
	"context"
	"flag"
	"log"
	"maps"
	"os"
	"os/signal"
	"runtime"
	"slices"
	"syscall"
	"time"
)

func main() {
	log.SetFlags(log.Ltime)
	withFaults := flag.Bool("faults", false, "put faults into typedqueue, to see which tests notice them")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, flag.Args(), *withFaults); err != nil {
		log.Fatal(err)
	}
}

// run runs the suites with these names, or all, and writes the page after each.
func run(ctx context.Context, names []string, withFaults bool) error {
	records, err := readRecords()
	if err != nil {
		return err
	}
	for _, s := range suites {
		if len(names) > 0 && !slices.Contains(names, s.Name) {
			continue
		}
		if err := buildTools(ctx, s); err != nil {
			return err
		}
		r := records[s.Name]
		if withFaults {
			err = tryFaults(ctx, s, r)
		} else {
			r, err = compare(ctx, s)
		}
		if err != nil {
			return err
		}
		records[s.Name] = r
		if err := writePage(records); err != nil {
			return err
		}
	}
	return nil
}

// compare runs the tests of s with both queues.
func compare(ctx context.Context, s suite) (*record, error) {
	original, _, err := test(ctx, s, 3, "go", "test")
	if err != nil {
		return nil, err
	}
	typedqueue, messages, err := test(ctx, s, 3, cache("tryout"), "-informers", skip)
	if err != nil {
		return nil, err
	}
	version, err := goCommand(ctx, "-C", s.directory(), "list", "-f", "{{.Module.Version}}", s.packages()[0])
	if err != nil {
		return nil, err
	}
	all := maps.Clone(original)
	maps.Copy(all, typedqueue)
	names := slices.Sorted(maps.Keys(all))
	r := &record{Date: time.Now().UTC(), Version: version, Go: runtime.Version(),
		Packages: len(packagesOf(names)), Tests: len(names), Made: made(messages)}
	for _, name := range names {
		o := outcome{name, original.passed(name), typedqueue.passed(name)}
		r.Original += min(o.Original, 1)
		r.Typedqueue += min(o.Typedqueue, 1)
		if o.Original != 1 || o.Typedqueue != 1 {
			r.Unsteady = append(r.Unsteady, o)
		}
	}
	return r, nil
}

// buildTools builds tryout, and the servers if the tests of s start them.
func buildTools(ctx context.Context, s suite) error {
	if _, err := goCommand(ctx, "build", "-C", "..", "-o", cache("tryout"), "./tryout"); err != nil || !s.Servers {
		return err
	}
	os.Setenv("PATH", cache("")+string(os.PathListSeparator)+os.Getenv("PATH")) // Kubernetes looks there
	os.Setenv("KUBEBUILDER_ASSETS", cache(""))                                  // controller-runtime looks there
	_, err := goCommand(ctx, "build", "-o", cache("kube-apiserver"), "k8s.io/kubernetes/cmd/kube-apiserver")
	if err != nil {
		return err
	}
	_, err = goCommand(ctx, "build", "-o", cache("etcd"), "go.etcd.io/etcd/server/v3")
	return err
}

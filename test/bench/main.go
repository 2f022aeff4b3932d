// Command bench runs typedqueue, client-go and the priority queue of controller-runtime side by side,
// and prints how much CPU time they take. With -write it also writes BENCHMARKS.md and its chart, in the
// folder above.
package main

import (
	"bytes"
	_ "embed"
	"flag"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"syscall"
	"text/template"
	"time"

	"k8s.io/client-go/util/workqueue"
	"sigs.k8s.io/controller-runtime/pkg/controller/priorityqueue"

	"example.com/typedqueue"
)

// A result has the CPU times of one workload.
type result struct {
	Name, chart string
	Nanoseconds float64 // that typedqueue takes for an item
	Rivals      []ratio // client-go and controller-runtime, if that can do it
}

// A ratio is a rival's time divided by that of typedqueue.
type ratio struct {
	Median, Low, High float64 // half of the rounds were between Low and High
}

func (r ratio) String() string { return fmt.Sprintf("%.1f (%.1f to %.1f)", r.Median, r.Low, r.High) }

func main() {
	rounds := flag.Int("rounds", 9, "how often each library runs each workload")
	only := flag.String("only", "", "run only workloads whose names contain this")
	write := flag.Bool("write", false, "write BENCHMARKS.md and its chart")
	flag.Parse()
	others := make([]byte, 100<<20) // stands for the other data of a controller; with a tiny heap, garbage collection would run all the time
	defer runtime.KeepAlive(others)
	var results []result
	for _, w := range workloads() {
		if !strings.Contains(w.name, *only) {
			continue
		}
		r := measure(w, w.items, *rounds)
		results = append(results, r)
		fmt.Printf("%-48s %6.0f ns   others take %v times as long\n", r.Name, r.Nanoseconds, r.Rivals)
	}
	extremes := extremes()
	fmt.Println(extremes)
	if *write {
		if err := writePage(results, extremes); err != nil {
			log.Fatal(err)
		}
	}
}

// measure runs w with all libraries in turns, so that other load on the machine affects them all.
func measure(w workload, items, rounds int) result {
	var work []func()
	for _, prepare := range []func(int) func(){w.typedqueue, w.clientGo, w.controllerRuntime} {
		if prepare != nil {
			work = append(work, prepare(items))
			cpuTime(work[len(work)-1]) // a warm-up
		}
	}
	times := make([]float64, len(work))
	var ours []float64
	ratios := make([][]float64, len(work)-1)
	for round := range rounds {
		for i := range work {
			i = (i + round) % len(work) // each is first in turn
			times[i] = float64(cpuTime(work[i])) / float64(items)
		}
		ours = append(ours, times[0])
		for i := range ratios {
			ratios[i] = append(ratios[i], times[i+1]/times[0])
		}
	}
	slices.Sort(ours)
	r := result{Name: w.name, chart: w.chart, Nanoseconds: ours[rounds/2]}
	for _, all := range ratios {
		slices.Sort(all)
		r.Rivals = append(r.Rivals, ratio{all[rounds/2], all[rounds/4], all[rounds-1-rounds/4]})
	}
	return r
}

// extremes describes the longest call and the memory use when a million items are added at once.
func extremes() string {
	const items = 1_000_000
	var longest, memory []any
	for _, make := range []func() queue[int]{
		func() queue[int] { return new(typedqueue.Queue[int]) },
		func() queue[int] { return workqueue.NewTyped[int]() },
		func() queue[int] { return priorityqueue.New[int]("") },
	} {
		least := longestCall(make(), items)
		for range 4 { // the garbage collector and other processes only ever make it longer
			least = min(least, longestCall(make(), items))
		}
		longest = append(longest, least.Seconds()*1000)
		memory = append(memory, kept(make(), items)/1024)
	}
	return fmt.Sprintf("If a million items are added and then processed, the longest single call takes %.1f ms "+
		"(client-go: %.1f ms, controller-runtime: %.0f ms), in the best of five attempts. ", longest...) +
		fmt.Sprintf("Afterwards the empty queue keeps %d KiB of memory (client-go: %d KiB, controller-runtime: %d KiB).", memory...)
}

var paused time.Duration

// pause runs f without counting its CPU time.
func pause(f func()) {
	began := used()
	f()
	paused += used() - began
}

// cpuTime returns how much CPU time work takes, garbage collection included.
func cpuTime(work func()) time.Duration {
	runtime.GC()
	paused = 0
	began := used()
	work()
	return used() - began - paused
}

// used returns how much CPU time the process has used so far.
func used() time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		log.Fatal(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

//go:embed page.md
var page string

// writePage writes BENCHMARKS.md and chart.svg.
func writePage(results []result, extremes string) error {
	var out bytes.Buffer
	err := template.Must(template.New("").Parse(page)).Execute(&out, map[string]any{
		"Results":           results,
		"Extremes":          extremes,
		"Go":                runtime.Version(),
		"ClientGo":          version("k8s.io/client-go"),
		"ControllerRuntime": version("sigs.k8s.io/controller-runtime"),
		"CPUs":              runtime.NumCPU(),
		"Date":              time.Now().Format(time.DateOnly),
	})
	if err != nil {
		return err
	}
	if err := os.WriteFile("BENCHMARKS.md", out.Bytes(), 0o666); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join("bench", "chart.svg"), chart(results), 0o666)
}

func version(module string) string {
	info, _ := debug.ReadBuildInfo()
	for _, m := range info.Deps {
		if m.Path == module {
			return m.Version
		}
	}
	return "?"
}

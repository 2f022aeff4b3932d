package prometheus_test

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"

	"example.com/typedqueue"
	"example.com/typedqueue/test/internal/tools"
)

func TestReadmeProgramBuildsInNewModule(t *testing.T) {
	sh := tools.Require(t, "sh")
	repo, err := filepath.Abs(repoDir)
	if err != nil {
		t.Fatal(err)
	}
	parent := t.TempDir()
	if err := os.Symlink(repo, filepath.Join(parent, "typedqueue")); err != nil {
		t.Fatal(err)
	}
	module := filepath.Join(parent, "orders")
	if err := os.Mkdir(module, 0o700); err != nil {
		t.Fatal(err)
	}
	code := codeBlocks(t, "README.md", "go")
	writeFile(t, module, "main.go", code[0])
	writeFile(t, module, "plain.go", fmt.Sprintf(plainQueueFile, code[2]))

	// The program listens on a fixed port and never exits, so only build it.
	setup := "go mod init orders\n" + codeBlocks(t, "README.md", "sh")[0]
	run(t, module, sh, "-ec", setup+"go build .")
}

// plainQueueFile is the source file around the README's code for a plain queue.
const plainQueueFile = `package main

import (
	"github.com/prometheus/client_golang/prometheus"

	"example.com/typedqueue"
	queueprom "example.com/typedqueue/contrib/prometheus"
	"example.com/typedqueue/worker"
)

func exportPlainQueue() {
	%s
}
`

func TestReadmeListsEveryMetric(t *testing.T) {
	registry := prometheus.NewRegistry()
	newExportedQueue(t, registry, "orders")
	exported := make(typedqueue.Set[string])
	for _, family := range gather(t, registry) {
		exported.Insert(family.GetName())
	}

	listed := findAll(t, "(?m)^\\| `(workqueue_\\w+)`", readContribFile(t, "README.md"))
	if diff := cmp.Diff(exported, typedqueue.SetOf(listed...)); diff != "" {
		t.Errorf("metrics in the README (-want +got):\n%s", diff)
	}
}

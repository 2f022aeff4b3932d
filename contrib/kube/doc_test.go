package kube_test

import (
	"os/exec"
	"strings"
	"testing"
)

// Linking controller-runtime would set client-go's global metrics provider before
// main starts, and the program's own workqueue.SetProvider would do nothing.
func TestPackageDoesNotLinkControllerRuntime(t *testing.T) {
	out, err := exec.CommandContext(t.Context(), "go", "list", "-deps", ".").CombinedOutput()
	if err != nil {
		t.Fatalf("go list: %v\n%s", err, out)
	}
	for pkg := range strings.FieldsSeq(string(out)) {
		if strings.HasPrefix(pkg, "sigs.k8s.io/controller-runtime") {
			t.Errorf("package kube depends on %s", pkg)
		}
	}
}

# See CONTRIBUTING.md for what each target needs and how long it takes.

# For soak: the number of cases per property, and the time per fuzz target.
CHECKS ?= 100000
FUZZTIME ?= 10m

# .ci/install-tools puts programs that the tests need in bin/.
export PATH := $(PATH):$(CURDIR)/bin

CONTRIB := contrib/debugpage contrib/etcd contrib/kube contrib/prometheus
MODULES := . $(CONTRIB) examples test test/conformance

# $(call each,DIRS,COMMAND) runs COMMAND in each of DIRS until one fails.
each = @for dir in $(1); do echo "$$dir: $(2)"; (cd $$dir && $(2)) || exit 1; done

.PHONY: test lint integration bench conformance soak

# Some tests build other modules, which the test cache cannot see: hence -count.
# The lint target runs vet, so -vet=off avoids running it twice.
test:
	$(call each,. $(CONTRIB) examples,go test -race -vet=off -count=1 ./...)
	go -C test test -race -vet=off ./linearizability

lint:
	@unformatted=$$(gofmt -l .) && test -z "$$unformatted" || { echo "gofmt: $$unformatted"; exit 1; }
	go -C test build -o ../bin/ honnef.co/go/tools/cmd/staticcheck golang.org/x/exp/cmd/apidiff
	$(call each,$(MODULES),go mod tidy -diff && go vet ./... && '$(CURDIR)/bin/staticcheck' ./...)
	go -C contrib/kube mod tidy -modfile=newest.mod -diff
	test/apidiff.sh . $(CONTRIB)

integration:
	$(call each,test test/conformance,go test -vet=off -count=1 ./...)
	go -C contrib/kube test -modfile=newest.mod -short -vet=off -count=1 .

bench:
	test/bench/run.sh

conformance:
	go -C test/conformance run . $(SUITES)

soak:
	go test -run '^TestProperty' -timeout 0 . -rapid.checks=$(CHECKS)
	go test -run '^$$' -fuzz '^FuzzQueue$$' -fuzztime $(FUZZTIME) .
	go test -run '^$$' -fuzz '^FuzzDeltaFIFO$$' -fuzztime $(FUZZTIME) .

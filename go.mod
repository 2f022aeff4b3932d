module example.com/typedqueue

go 1.25.0

require (
	github.com/google/go-cmp v0.7.0
	golang.org/x/exp v0.0.0-20260410095643-746e56fc9e2f
	golang.org/x/time v0.15.0
	pgregory.net/rapid v1.3.0
)

// Package linearizability checks that each method of the queues and of Store
// takes effect atomically, at some point between its call and its return.
//
// Several goroutines use one value at once, and record a history of their calls
// and results. Porcupine then searches for an order of those calls in which a
// simple sequential model returns the same results. To show that the search can
// fail, it is also run on mutants: wrappers that introduce a deliberate bug.
package linearizability

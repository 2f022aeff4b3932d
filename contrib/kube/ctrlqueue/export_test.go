package ctrlqueue

import "sigs.k8s.io/controller-runtime/pkg/controller/priorityqueue"

// FireTimer does what the timer of q does when a deadline of item falls due.
func FireTimer(q priorityqueue.PriorityQueue[string], item string) {
	q.(*queue[string]).inner.Add(item)
}

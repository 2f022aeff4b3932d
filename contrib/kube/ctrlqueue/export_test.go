package ctrlqueue

import "sigs.k8s.io/controller-runtime/pkg/controller/priorityqueue"

// FireTimer does what the timer of q does when a deadline of item falls due.
func FireTimer(q priorityqueue.PriorityQueue[string], item string) {
	ours := q.(*queue[string])
	r, ok := ours.requests[item]
	if !ok {
		r = &request[string]{item: item} // like one whose last attempt has ended
	}
	ours.inner.Add(r)
}

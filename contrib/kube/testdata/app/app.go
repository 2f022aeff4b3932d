// Package app stands for a user's module in the test of the README's commands.
package app

import (
	corev1 "k8s.io/api/core/v1"

	"example.com/typedqueue"
	"example.com/typedqueue/contrib/kube"
)

// Pods is a store of pods.
var Pods = typedqueue.NewStore(kube.KeyOf[*corev1.Pod])

//go:build never

package main

// This import keeps go mod tidy from dropping the suites' dependencies.
import _ "k8s.io/kubernetes/cmd/kube-controller-manager/app"

//go:build never

// Package projects pins the third-party projects whose tests the conformance
// command runs. Its imports keep go mod tidy from dropping them.
package projects

import (
	_ "github.com/cert-manager/cert-manager/pkg/controller/acmeorders"
	_ "github.com/cert-manager/cert-manager/pkg/controller/cainjector"
	_ "github.com/cert-manager/cert-manager/pkg/controller/certificates/issuing"
	_ "github.com/kubernetes-csi/external-attacher/v4/pkg/controller"
	_ "github.com/kubernetes-csi/external-snapshotter/v8/pkg/common-controller"
	_ "github.com/kubernetes-csi/external-snapshotter/v8/pkg/sidecar-controller"
	_ "github.com/rancher/lasso/pkg/controller"
	_ "github.com/submariner-io/admiral/pkg/syncer/broker"
	_ "knative.dev/pkg/reconciler/testing"
	_ "knative.dev/pkg/webhook/psbinding"
	_ "sigs.k8s.io/lws/pkg/controllers"
	_ "sigs.k8s.io/sig-storage-lib-external-provisioner/v13/controller"
)

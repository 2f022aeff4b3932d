package main

import (
	"cmp"
	"strings"
)

// A suite is a list of packages with tests that other projects have written.
type suite struct {
	Name     string
	Module   string // the directory with the go.mod that requires the packages; empty for this one
	Root     string // what the paths of all packages begin with
	Packages string // the rest of their paths
	Servers  bool   // whether the tests start etcd and kube-apiserver
}

func (s suite) directory() string { return cmp.Or(s.Module, ".") }

func (s suite) packages() (packages []string) {
	for name := range strings.FieldsSeq(s.Packages) {
		packages = append(packages, s.Root+"/"+name)
	}
	return packages
}

var suites = []suite{
	{
		Name: "client-go",
		Root: "k8s.io/client-go",
		Packages: `
			dynamic/dynamicinformer metadata/metadatainformer tools/cache tools/cache/synctrack
			tools/events tools/leaderelection tools/leaderelection/resourcelock tools/record
			tools/watch transport util/certificate util/workqueue`,
	}, { // without controller/priorityqueue, whose tests look inside the original queue
		Name:    "controller-runtime",
		Root:    "sigs.k8s.io/controller-runtime/pkg",
		Servers: true,
		Packages: `
			builder cache client/fake cluster controller controller/controllerutil
			handler internal/controller internal/metrics internal/recorder
			internal/source manager manager/internal/integration reconcile source`,
	}, {
		Name: "kubernetes-controllers",
		Root: "k8s.io/kubernetes/pkg/controller",
		Packages: `
			bootstrap certificates certificates/clustertrustbundlepublisher
			certificates/rootcacertpublisher clusterroleaggregation cronjob daemon deployment
			devicetainteviction disruption endpoint endpointslice endpointslicemirroring
			garbagecollector job nodeipam/ipam nodelifecycle podautoscaler podgc replicaset
			resourceclaim resourcepoolstatusrequest resourcequota scheduling/podgroupprotection
			serviceaccount servicecidrs statefulset storageversiongc storageversionmigrator
			tainteviction ttl ttlafterfinished validatingadmissionpolicystatus volume/attachdetach
			volume/ephemeral volume/expand volume/persistentvolume volume/pvcprotection
			volume/pvprotection volume/selinuxwarning volume/vacprotection`,
	}, {
		Name: "kubernetes-others",
		Root: "k8s.io",
		Packages: `
			apiextensions-apiserver/pkg/apiserver apiextensions-apiserver/pkg/controller/apiapproval
			apiextensions-apiserver/pkg/controller/nonstructuralschema
			apiextensions-apiserver/pkg/controller/openapi
			apiextensions-apiserver/pkg/controller/status
			apiserver/pkg/admission/plugin/policy/internal/generic
			apiserver/pkg/admission/plugin/resourcequota
			apiserver/pkg/authentication/request/headerrequest
			apiserver/pkg/server/dynamiccertificates
			apiserver/pkg/server/options/encryptionconfig/controller apiserver/pkg/util/flowcontrol
			apiserver/pkg/util/peerproxy cloud-provider/controllers/node
			cloud-provider/controllers/nodelifecycle cloud-provider/controllers/route
			cloud-provider/controllers/service dynamic-resource-allocation/resourceslice
			kube-aggregator/pkg/apiserver kube-aggregator/pkg/controllers/autoregister
			kube-aggregator/pkg/controllers/status/local
			kube-aggregator/pkg/controllers/status/remote
			kubernetes/pkg/controlplane/controller/clusterauthenticationtrust
			kubernetes/pkg/controlplane/controller/crdregistration
			kubernetes/pkg/controlplane/controller/leaderelection
			kubernetes/pkg/controlplane/controller/legacytokentracking kubernetes/pkg/kubelet/logs
			kubernetes/pkg/kubelet/podcertificate
			kubernetes/pkg/registry/core/service/ipallocator/controller`,
	}, {
		Name:    "kubernetes-integration",
		Root:    "k8s.io/kubernetes/test/integration",
		Servers: true,
		Packages: `
			cronjob daemonset deployment disruption garbagecollector namespace podgc quota replicaset
			replicationcontroller serviceaccount statefulset ttlcontroller`,
	}, { // without controller/acmechallenges, which needs the libraries of several clouds
		Name:   "cert-manager",
		Module: "projects",
		Root:   "github.com/cert-manager/cert-manager/pkg/controller",
		Packages: `
			acmeorders cainjector certificate-shim/gateways certificate-shim/ingresses
			certificate-shim/listenerset certificaterequests certificaterequests/acme
			certificaterequests/approver certificaterequests/selfsigned certificates/issuing
			certificates/keymanager certificates/readiness certificates/requestmanager
			certificates/revisionmanager certificates/trigger certificatesigningrequests
			certificatesigningrequests/acme certificatesigningrequests/selfsigned clusterissuers
			issuers`,
	}, {
		Name:     "external-snapshotter",
		Module:   "projects",
		Root:     "github.com/kubernetes-csi/external-snapshotter/v8/pkg",
		Packages: "common-controller sidecar-controller",
	}, {
		Name:     "external-attacher",
		Module:   "projects",
		Root:     "github.com/kubernetes-csi/external-attacher/v4/pkg",
		Packages: "controller",
	}, {
		Name:     "storage-provisioner",
		Module:   "projects",
		Root:     "sigs.k8s.io/sig-storage-lib-external-provisioner/v13",
		Packages: "controller",
	}, {
		Name:   "knative",
		Module: "projects",
		Root:   "knative.dev/pkg",
		Packages: `
			configmap/informer controller reconciler/testing resolver webhook/certificates
			webhook/configmaps webhook/psbinding webhook/resourcesemantics/conversion
			webhook/resourcesemantics/defaulting webhook/resourcesemantics/validation`,
	}, {
		Name:     "lasso",
		Module:   "projects",
		Root:     "github.com/rancher/lasso",
		Packages: "pkg/cache pkg/controller tests/integration",
		Servers:  true,
	}, {
		Name:     "admiral",
		Module:   "projects",
		Root:     "github.com/submariner-io/admiral/pkg",
		Packages: "federate syncer syncer/broker workqueue",
	}, {
		Name:     "lws",
		Module:   "projects",
		Root:     "sigs.k8s.io/lws/test/integration",
		Packages: "controllers",
		Servers:  true,
	},
}

// reasons say why tests fail.
var reasons = map[string]string{
	"k8s.io/client-go/util/workqueue.TestRateLimitingQueue": "it tests an unexported type of client-go",
	"k8s.io/apiserver/pkg/util/peerproxy.TestRunPeerDiscoveryCacheSync": "it takes an object out of the " +
		"informer's store itself, and a DeltaFIFO then ignores that the server deletes it. client-go's informers " +
		"no longer use a DeltaFIFO",
}

// skip are the tests that panic with typedqueue, and would end the others of their packages.
// They count as failed.
const skip = "-skip=^(TestRateLimitingQueue)$"

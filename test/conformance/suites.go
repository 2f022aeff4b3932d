package main

import "path"

// A suite is a set of another project's packages whose tests involve
// client-go's work queues or informers.
type suite struct {
	name         string
	dir          string   // of the go.mod that pins the project; empty for this module
	prefix       string   // common prefix of the import paths
	packages     []string // relative to prefix
	needsServers bool     // whether the tests start kube-apiserver and etcd
}

func (s suite) importPaths() []string {
	var paths []string
	for _, pkg := range s.packages {
		paths = append(paths, path.Join(s.prefix, pkg))
	}
	return paths
}

var suites = []suite{
	{
		name:   "client-go",
		prefix: "k8s.io/client-go",
		packages: []string{
			"dynamic/dynamicinformer",
			"metadata/metadatainformer",
			"tools/cache",
			"tools/cache/synctrack",
			"tools/events",
			"tools/leaderelection",
			"tools/leaderelection/resourcelock",
			"tools/record",
			"tools/watch",
			"transport",
			"util/certificate",
			"util/workqueue",
		},
	},
	{
		// The tests of controller/priorityqueue are omitted because they inspect
		// the internals of the queue that typedqueue replaces.
		name:         "controller-runtime",
		prefix:       "sigs.k8s.io/controller-runtime/pkg",
		needsServers: true,
		packages: []string{
			"builder",
			"cache",
			"client/fake",
			"cluster",
			"controller",
			"controller/controllerutil",
			"handler",
			"internal/controller",
			"internal/metrics",
			"internal/recorder",
			"internal/source",
			"manager",
			"manager/internal/integration",
			"reconcile",
			"source",
		},
	},
	{
		name:   "kubernetes-controllers",
		prefix: "k8s.io/kubernetes/pkg/controller",
		packages: []string{
			"bootstrap",
			"certificates",
			"certificates/clustertrustbundlepublisher",
			"certificates/rootcacertpublisher",
			"clusterroleaggregation",
			"cronjob",
			"daemon",
			"deployment",
			"devicetainteviction",
			"disruption",
			"endpoint",
			"endpointslice",
			"endpointslicemirroring",
			"garbagecollector",
			"job",
			"nodeipam/ipam",
			"nodelifecycle",
			"podautoscaler",
			"podgc",
			"replicaset",
			"resourceclaim",
			"resourcepoolstatusrequest",
			"resourcequota",
			"scheduling/podgroupprotection",
			"serviceaccount",
			"servicecidrs",
			"statefulset",
			"storageversiongc",
			"storageversionmigrator",
			"tainteviction",
			"ttl",
			"ttlafterfinished",
			"validatingadmissionpolicystatus",
			"volume/attachdetach",
			"volume/ephemeral",
			"volume/expand",
			"volume/persistentvolume",
			"volume/pvcprotection",
			"volume/pvprotection",
			"volume/selinuxwarning",
			"volume/vacprotection",
		},
	},
	{
		name:   "kubernetes-others",
		prefix: "k8s.io",
		packages: []string{
			"apiextensions-apiserver/pkg/apiserver",
			"apiextensions-apiserver/pkg/controller/apiapproval",
			"apiextensions-apiserver/pkg/controller/nonstructuralschema",
			"apiextensions-apiserver/pkg/controller/openapi",
			"apiextensions-apiserver/pkg/controller/status",
			"apiserver/pkg/admission/plugin/policy/internal/generic",
			"apiserver/pkg/admission/plugin/resourcequota",
			"apiserver/pkg/authentication/request/headerrequest",
			"apiserver/pkg/server/dynamiccertificates",
			"apiserver/pkg/server/options/encryptionconfig/controller",
			"apiserver/pkg/util/flowcontrol",
			"apiserver/pkg/util/peerproxy",
			"cloud-provider/controllers/node",
			"cloud-provider/controllers/nodelifecycle",
			"cloud-provider/controllers/route",
			"cloud-provider/controllers/service",
			"dynamic-resource-allocation/resourceslice",
			"kube-aggregator/pkg/apiserver",
			"kube-aggregator/pkg/controllers/autoregister",
			"kube-aggregator/pkg/controllers/status/local",
			"kube-aggregator/pkg/controllers/status/remote",
			"kubernetes/pkg/controlplane/controller/clusterauthenticationtrust",
			"kubernetes/pkg/controlplane/controller/crdregistration",
			"kubernetes/pkg/controlplane/controller/leaderelection",
			"kubernetes/pkg/controlplane/controller/legacytokentracking",
			"kubernetes/pkg/kubelet/logs",
			"kubernetes/pkg/kubelet/podcertificate",
			"kubernetes/pkg/registry/core/service/ipallocator/controller",
		},
	},
	{
		name:         "kubernetes-integration",
		prefix:       "k8s.io/kubernetes/test/integration",
		needsServers: true,
		packages: []string{
			"cronjob",
			"daemonset",
			"deployment",
			"disruption",
			"garbagecollector",
			"namespace",
			"podgc",
			"quota",
			"replicaset",
			"replicationcontroller",
			"serviceaccount",
			"statefulset",
			"ttlcontroller",
		},
	},
	{
		// Package acmechallenges is omitted because it needs several cloud SDKs.
		name:   "cert-manager",
		dir:    "projects",
		prefix: "github.com/cert-manager/cert-manager/pkg/controller",
		packages: []string{
			"acmeorders",
			"cainjector",
			"certificate-shim/gateways",
			"certificate-shim/ingresses",
			"certificate-shim/listenerset",
			"certificaterequests",
			"certificaterequests/acme",
			"certificaterequests/approver",
			"certificaterequests/selfsigned",
			"certificates/issuing",
			"certificates/keymanager",
			"certificates/readiness",
			"certificates/requestmanager",
			"certificates/revisionmanager",
			"certificates/trigger",
			"certificatesigningrequests",
			"certificatesigningrequests/acme",
			"certificatesigningrequests/selfsigned",
			"clusterissuers",
			"issuers",
		},
	},
	{
		name:     "external-snapshotter",
		dir:      "projects",
		prefix:   "github.com/kubernetes-csi/external-snapshotter/v8/pkg",
		packages: []string{"common-controller", "sidecar-controller"},
	},
	{
		name:     "external-attacher",
		dir:      "projects",
		prefix:   "github.com/kubernetes-csi/external-attacher/v4/pkg",
		packages: []string{"controller"},
	},
	{
		name:     "storage-provisioner",
		dir:      "projects",
		prefix:   "sigs.k8s.io/sig-storage-lib-external-provisioner/v13",
		packages: []string{"controller"},
	},
	{
		name:   "knative",
		dir:    "projects",
		prefix: "knative.dev/pkg",
		packages: []string{
			"configmap/informer",
			"controller",
			"reconciler/testing",
			"resolver",
			"webhook/certificates",
			"webhook/configmaps",
			"webhook/psbinding",
			"webhook/resourcesemantics/conversion",
			"webhook/resourcesemantics/defaulting",
			"webhook/resourcesemantics/validation",
		},
	},
	{
		name:         "lasso",
		dir:          "projects",
		prefix:       "github.com/rancher/lasso",
		packages:     []string{"pkg/cache", "pkg/controller", "tests/integration"},
		needsServers: true,
	},
	{
		name:     "admiral",
		dir:      "projects",
		prefix:   "github.com/submariner-io/admiral/pkg",
		packages: []string{"federate", "syncer", "syncer/broker", "workqueue"},
	},
	{
		name:         "lws",
		dir:          "projects",
		prefix:       "sigs.k8s.io/lws/test/integration",
		packages:     []string{"controllers"},
		needsServers: true,
	},
}

// A knownFailure explains why a test cannot pass with typedqueue.
type knownFailure struct {
	reason string

	// panics marks a test that would abort the rest of its package. It is not
	// run with typedqueue, and counts as failed.
	panics bool
}

var knownFailures = map[testID]knownFailure{
	"k8s.io/client-go/util/workqueue.TestRateLimitingQueue": {
		reason: "It asserts that the queue has one of client-go's unexported types.",
		panics: true,
	},
	"k8s.io/apiserver/pkg/util/peerproxy.TestRunPeerDiscoveryCacheSync": {
		reason: "It removes an object from the informer's store by hand, so a DeltaFIFO ignores " +
			"the later deletion. client-go's informers no longer use a DeltaFIFO.",
	},
}

// Package prometheus holds the integration tests of contrib/prometheus. They
// check its alerts, dashboard and documentation against a Prometheus server,
// promtool and the metrics registries of Kubernetes.
package prometheus

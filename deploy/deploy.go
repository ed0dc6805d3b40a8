// Package deploy holds the files to run and monitor three nodes: the image, compose.yaml, a systemd
// unit, a Kubernetes StatefulSet, alerts for Prometheus and a dashboard for Grafana. It has no code
// but tests.
//
// The tests check that each file passes its linter, that its nodes match the mounted config file,
// that the program accepts its command lines, and that the alerts fire when they should. The area
// deploy runs the package under systemd, builds and runs the image, and applies the manifests.
package deploy

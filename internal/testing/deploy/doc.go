// Package deploy tests the deployment files in configs and .github/workflows. It validates them
// with Helm, a Kubernetes control plane, the Compose specification, BuildKit, systemd-analyze and
// actionlint, and passes their command lines and configurations to compactor. It also tests
// "make install", the release archives and the Python wheels.
//
// It is a separate module so that compactor does not depend on BuildKit or Kubernetes. It contains
// only tests, which "make check" runs.
package deploy

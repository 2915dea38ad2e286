# shellcheck shell=bash
# shellcheck disable=SC2034 # The names are used by the scripts that source this file.
# Shared versions, paths and functions. Source this file; do not run it.

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)

# The compiler of releases and CI, as a value for GOTOOLCHAIN. By itself, the line in go.mod is only a minimum.
go_toolchain=$(sed -n 's/^toolchain //p' "$root/go.mod")

# Keep the server versions in sync with internal/testing/testenv/files.go.
java_version=25.0.2
# For Spark, Hive and the other engines whose releases predate Java 25.
java17_version=17.0.18
node_version=26.10.0
minio_version=2025.01.20.14.49.07
postgres15_version=15.18
postgres18_version=18.6
azurite_version=3.38.0
seaweedfs_version=4.18
garage_version=2.2.0

maven_version=3.10.3
# The newest Maven on conda-forge, which only downloads the release above.
conda_maven_version=3.9.16
shellcheck_version=0.11.0
rclone_version=1.73.3
rattler_version=0.30.2
golangci_version=v2.16.0
gotestsum_version=v1.13.0
actionlint_version=v1.7.12
ruff_version=0.17.9
mypy_version=2.5.0
# Release tools.
cyclonedx_version=v1.10.0
hatchling_version=1.33.0
govulncheck_version=v1.11.0
licenses_version=v2.0.1

# The Iceberg runtime for the PySpark version in internal/testing/interop/engines/requirements-spark.txt.
# Keep it in sync with internal/testing/testenv/spark.go.
iceberg_version=1.11.0
spark_scala=4.0_2.13
# The same for requirements-spark-latest.txt.
latest_iceberg_version=1.12.0
latest_spark_scala=4.1_2.13

# Trino and Nessie. Keep them in sync with internal/testing/testenv/trino.go and nessie.go.
trino_version=476
trino_v3_version=483
nessie_version=0.99.0

# The Kubernetes control plane and Helm, which validate the chart.
kubernetes_version=1.34.3
etcd_version=3.4.16
helm_version=4.2.0

# The Hive release that supplies the SQL schema. internal/testing/testenv/hive/pom.xml pins the server.
hive_schema_release=4.0.1

# This POM pins the dependencies of Iceberg's reference catalog.
reference_pom=$root/internal/testing/testenv/reference/pom.xml

# Root's cache must be readable by the user nobody, which runs PostgreSQL.
if [ -n "${COMPACTOR_CACHE:-}" ]; then
	cache=$COMPACTOR_CACHE
elif [ -n "${XDG_CACHE_HOME:-}" ]; then
	cache=$XDG_CACHE_HOME/compactor
elif [ "$(id -u)" = 0 ]; then
	cache=/var/cache/compactor
else
	cache=$HOME/.cache/compactor
fi

golangci_lint=$cache/golangci-lint-$golangci_version-$go_toolchain/golangci-lint
gotestsum=$cache/gotestsum-$gotestsum_version/gotestsum
actionlint=$cache/actionlint-$actionlint_version/actionlint
shellcheck=$cache/shellcheck-$shellcheck_version/bin/shellcheck
hatchling=$cache/hatchling-$hatchling_version
python_tools=$cache/ruff-$ruff_version-mypy-$mypy_version
devenv=$cache/bin/testenv-$(id -u)
java_home=$cache/java-$java_version/lib/jvm
java17_home=$cache/java-$java17_version/lib/jvm

kube_apiserver=$cache/kubernetes-server-$kubernetes_version/bin/kube-apiserver
kube_controller_manager=$cache/kubernetes-server-$kubernetes_version/bin/kube-controller-manager
kubectl=$cache/kubernetes-client-$kubernetes_version/bin/kubectl
etcd=$cache/etcd-$etcd_version/bin/etcd
helm=$cache/kubernetes-helm-$helm_version/bin/helm

# The default state file of scripts/dev-up.sh.
dev_state=${COMPACTOR_DEV_STATE:-${TMPDIR:-/tmp}/compactor-dev-$(id -u).json}

log() { printf '%s\n' "$*" >&2; }

die() {
	log "${0##*/}: $*"
	exit 1
}

# build_devenv builds the command that runs the servers. Concurrent runs use the same file, so it is
# replaced with an atomic rename.
build_devenv() {
	mkdir -p "${devenv%/*}"
	(cd "$root" && GOGC=400 go build -buildvcs=false -ldflags '-s -w' -o "$devenv.$$" ./internal/testing/testenv/cmd/devenv)
	mv "$devenv.$$" "$devenv"
}

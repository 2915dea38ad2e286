#!/usr/bin/env bash
# Installs the servers and tools that the checks and tests need into a cache outside the checkout
# (see scripts/lib.sh), skipping any that are already installed. It needs Go, and Python or a conda
# client (micromamba, mamba or conda). On Debian and Ubuntu, it offers to install Python.
#
#   scripts/setup.sh test         PostgreSQL, MinIO, Java, the reference catalog and the test runner
#   scripts/setup.sh demo         the servers of the bakery demo, Python and DuckDB
#   scripts/setup.sh check        linters and packaging tools (*)
#   scripts/setup.sh model        Spin and a C compiler (*)
#   scripts/setup.sh integration  the remaining servers, a browser, Iceberg Java, PyIceberg and DuckDB (*)
#   scripts/setup.sh spark        Spark with the Iceberg runtime
#   scripts/setup.sh spark-latest the same with the latest releases
#   scripts/setup.sh engines      Trino, Nessie, ClickHouse, Velox, fastparquet and older DuckDB releases
#   scripts/setup.sh servers      SeaweedFS, Garage and Unity Catalog
#   scripts/setup.sh streams      Flink and Kafka Connect with their Iceberg sinks
#   scripts/setup.sh bench        the TPC-H generator, real data sets, and the tools that the benchmarks compare with
#   scripts/setup.sh release      Hatchling, which builds the Python wheels
#   scripts/setup.sh              test, check, model and integration
#
# (*) Also needs system packages. The script asks before it runs apt-get, unless
# COMPACTOR_INSTALL_PACKAGES=1.
set -euo pipefail
# shellcheck source=scripts/lib.sh
. "$(dirname "$0")/lib.sh"

# PyIceberg has no build for Python 3.15, and PyVelox has none for 3.14.
python_version=$(<"$root/.python-version")
velox_python_version=3.13

maven_home=$cache/maven-$maven_version

as_root() {
	if [ "$(id -u)" = 0 ]; then
		"$@"
	else
		sudo "$@"
	fi
}

# may_install succeeds if the user agrees to install the given system packages.
may_install() {
	local answer
	[ "${COMPACTOR_INSTALL_PACKAGES:-}" != 1 ] || return 0
	[ -t 0 ] && read -r -p "Install $* with apt-get? [y/N] " answer && [[ $answer == [yY]* ]]
}

# install_packages installs Debian packages without starting their services, since the tests start
# their own. An existing policy-rc.d is left unchanged.
install_packages() {
	command -v apt-get >/dev/null || die "please install: $* (no apt-get here)"
	may_install "$@" ||
		die "system packages are missing; set COMPACTOR_INSTALL_PACKAGES=1, or run: sudo apt-get install --no-install-recommends $*"
	log "installing Debian packages: $*"
	local policy=/usr/sbin/policy-rc.d created_policy=no status=0
	if [ ! -e "$policy" ]; then
		created_policy=yes
		printf '#!/bin/sh\nexit 101\n' | as_root tee "$policy" >/dev/null
		as_root chmod 755 "$policy"
	fi
	{
		as_root apt-get update -q &&
			as_root env DEBIAN_FRONTEND=noninteractive apt-get install -y -q --no-install-recommends "$@"
	} >&2 9<&- || status=$? # A service must not inherit the lock of the cache.
	if [ "$created_policy" = yes ]; then
		as_root rm -f "$policy"
	fi
	[ "$status" = 0 ] || die "apt-get could not install: $*"
}

# require_package queues a package for installation if the given file or command is missing.
missing=()
require_package() {
	local package=$1 probe=$2
	if [ ! -e "$probe" ] && ! command -v "$probe" >/dev/null; then
		missing+=("$package")
	fi
}

install_missing() {
	if [ "${#missing[@]}" -gt 0 ]; then
		install_packages "${missing[@]}"
	fi
	missing=()
}

# check_go checks the Go version. Inside the module, an outdated go command either downloads a newer
# toolchain or fails.
check_go() {
	command -v go >/dev/null || die "please install Go $(sed -n 's/^go //p' "$root/go.mod") or newer"
	(cd "$root" && go version >/dev/null) || die "this Go is too old, see the message above"
}

# lock_cache waits until no other run of this script uses the cache, and locks it until this run
# exits. Without flock, which macOS lacks, runs that install the same tool must not overlap.
lock_cache() {
	mkdir -p "$cache"
	command -v flock >/dev/null || return 0
	exec 9<"$cache"
	if ! flock --nonblock 9; then
		log "waiting for another installation in $cache"
		flock 9
	fi
}

# install_cached NAME COMMAND... runs COMMAND with a temporary directory as its last argument, then
# renames that directory to $cache/NAME. An interrupted installation therefore never looks complete.
install_cached() {
	local name=$1
	shift
	local temporary
	temporary=$(mktemp -d "$cache/.$name.XXXXXX")
	if ! "$@" "$temporary" >&2; then
		rm -rf "$temporary"
		return 1
	fi
	chmod -R a+rX "$temporary"
	rm -rf "${cache:?}/$name"
	mv "$temporary" "$cache/$name"
}

# go_tool PACKAGE DIR builds a Go command into DIR. It compiles like the Makefile, to share the standard library.
go_tool() { GOFLAGS=-gcflags=all=-dwarf=false GOGC=400 GOBIN="$2" CGO_ENABLED=0 go install -ldflags "-s -w" "$1"; }

# find_pip DIR sets the array pip to a command that runs pip, and may use DIR to get one. Debian and
# Ubuntu ship Python without pip and venv, but any user can unpack their package with pip's wheel.
find_pip() {
	command -v python3 || return
	if python3 -m pip --version; then
		pip=(python3 -m pip)
	elif python3 -m venv "$1/venv"; then
		pip=("$1/venv/bin/python" -m pip)
	elif (cd "$1" && apt-get download python3-pip-whl && dpkg-deb --extract python3-pip-whl_*.deb debian); then
		pip=(python3 "$(echo "$1"/debian/usr/share/python-wheels/pip-*.whl)/pip")
	else
		return 1
	fi
} >/dev/null 2>&1

# from_pypi REQUIREMENT... DIR unpacks wheels into DIR. PEP 668 does not restrict pip's --target.
from_pypi() {
	local pip dir=${!#}
	if ! find_pip "$dir"; then
		(install_packages python3-pip) || return
		pip=(python3 -m pip)
	fi
	PIP_ROOT_USER_ACTION=ignore "${pip[@]}" install --quiet --disable-pip-version-check --only-binary :all: --target "$dir" "${@:1:$#-1}"
}

# conda_create DIR PACKAGE... creates an environment. Without a conda client, it uses py-rattler.
conda_create() {
	local client rattler=rattler-$rattler_version
	for client in micromamba mamba conda; do
		if command -v "$client" >/dev/null; then
			"$client" create --quiet --yes --override-channels --channel conda-forge --prefix "$@"
			return
		fi
	done

	[ -d "$cache/$rattler" ] || install_cached "$rattler" from_pypi "py-rattler==$rattler_version" ||
		die "please install micromamba, or Python with pip"
	PYTHONPATH=$cache/$rattler python3 - "$@" <<-'PYTHON'
		import asyncio, os, sys
		from rattler import VirtualPackage, install, solve


		async def main(prefix, *packages):
		    records = await solve(["conda-forge"], packages, virtual_packages=VirtualPackage.detect())
		    await install(records, target_prefix=prefix)


		asyncio.run(main(*sys.argv[1:]))
		os._exit(0)  # Leftover rattler threads can crash a normal interpreter shutdown.
	PYTHON
}

# from_conda PACKAGES NAME installs space-separated conda-forge packages in $cache/NAME, unless they
# are installed. Conda environments cannot be moved, so a file named "complete" marks success.
from_conda() {
	local packages prefix=${cache:?}/$2
	[ ! -e "$prefix/complete" ] || return 0
	log "installing $1"
	read -r -a packages <<<"$1"
	rm -rf "$prefix" # Remove any partial installation.
	conda_create "$prefix" "${packages[@]}" >&2 || die "$1 could not be installed from conda-forge"
	chmod -R a+rX "$prefix" && touch "$prefix/complete"
}

# require_java installs the JDK and Maven.
require_java() {
	from_conda "openjdk=$java_version maven=$conda_maven_version" "java-$java_version"
	if [ ! -d "$maven_home" ]; then
		log "installing Maven $maven_version"
		install_cached "maven-$maven_version" maven_release || die "Maven $maven_version could not be installed"
	fi
}

# maven_release DIR unpacks Maven into DIR. conda-forge's Maven downloads it, so that the user's mirrors apply.
maven_release() {
	maven_home=$cache/java-$java_version from_maven "org.apache.maven:apache-maven:$maven_version:tar.gz:bin" "$1" &&
		tar -xzf "$1/apache-maven-bin.tar.gz" -C "$1" --strip-components 1 &&
		rm "$1/apache-maven-bin.tar.gz"
}

# require_java17 also installs the JDK of the engines that need an older one.
require_java17() {
	require_java
	from_conda "openjdk=$java17_version" "java-$java17_version"
}

# mvn runs the cached Maven with the system's certificate authorities. The JDK has its own list,
# which lacks those of a company's proxy or mirror.
mvn() {
	local options=-XX:TieredStopAtLevel=1 bundle=${SSL_CERT_FILE:-/etc/ssl/certs/ca-certificates.crt}
	if [ -r "$bundle" ]; then
		"$java_home/bin/java" "$options" "$root/scripts/TrustStore.java" "$bundle" "$cache/truststore.jks" || return
		options+=" -Djavax.net.ssl.trustStore=$cache/truststore.jks"
	fi
	# Java ignores HOME, and the account's own home may not exist. MAVEN_OPTS cannot hold spaces.
	[[ ! -w ${HOME:-} || $HOME == *" "* ]] || options+=" -Duser.home=$HOME"
	JAVA_HOME=$java_home MAVEN_OPTS="$options ${MAVEN_OPTS:-}" "$maven_home/bin/mvn" "$@"
}

# python_env VERSION REQUIREMENT... DIR creates a virtual environment of that Python release. Once it
# is moved, its python still works but its entry point scripts do not.
python_env() {
	local dir=${!#}
	from_conda "python=$1" "python-$1"
	"$cache/python-$1/bin/python" -m venv "$dir" &&
		"$dir/bin/python" -m pip install --quiet --disable-pip-version-check "${@:2:$#-2}"
}

# azurite DIR installs Azurite without its development dependencies.
azurite() {
	PATH=$cache/nodejs-$node_version/bin:$PATH \
		npm install --prefix "$1" --no-audit --no-fund --omit=dev --omit=optional --ignore-scripts --loglevel=error "azurite@$azurite_version"
}

# spark_jars SPARK_SCALA VERSION DIR downloads the Iceberg Spark runtime and AWS bundle from Maven Central.
spark_jars() {
	local artifact
	for artifact in "iceberg-spark-runtime-$1" iceberg-aws-bundle; do
		mvn -q -B dependency:copy "-Dartifact=org.apache.iceberg:$artifact:$2" "-DoutputDirectory=$3" || return
	done
}

# sha256 prints the checksum of its input. macOS may have only shasum.
sha256() { sha256sum 2>/dev/null || shasum -a 256; }

# install_if_changed NAME FILE COMMAND... calls install_cached unless the dependency list in FILE is
# unchanged since the last installation.
install_if_changed() {
	local name=$1 list=$2 versions
	shift 2
	versions=$(sha256 <"$list")
	if [ "$(cat "$cache/$name/versions" 2>/dev/null)" != "$versions" ]; then
		log "installing the dependencies in ${list#"$root/"} (first run only, takes a few minutes)"
		install_cached "$name" "$@" || die "the dependencies in ${list#"$root/"} could not be installed"
		printf '%s\n' "$versions" >"$cache/$name/versions"
	fi
}

# engines_env NAME [PYTHON] installs the packages of requirements-NAME.txt as engines-NAME.
engines_env() {
	local requirements=$root/internal/testing/interop/engines/requirements-$1.txt
	install_if_changed "engines-$1" "$requirements" python_env "${2:-$python_version}" "--requirement=$requirements"
}

# setup_spark NAME SPARK_SCALA VERSION installs the PySpark of requirements-NAME.txt with an Iceberg runtime.
setup_spark() {
	setup_hive
	engines_env "$1"
	if [ ! -d "$cache/iceberg-spark-$2-$3" ]; then
		log "fetching the Iceberg runtime $3 for Spark"
		install_cached "iceberg-spark-$2-$3" spark_jars "$2" "$3" || die "the Iceberg runtime for Spark could not be fetched"
	fi
}

# from_maven copies one artifact, without its dependencies, into the directory given last.
from_maven() { mvn -q -B dependency:copy "-Dartifact=$1" "-DoutputDirectory=$2" -Dmdep.stripVersion; }

# trino unpacks the server into the directory, with Iceberg as its only plugin.
trino() {
	from_maven "io.trino:trino-server-core:$trino_version:tar.gz" "$1" &&
		from_maven "io.trino:trino-iceberg:$trino_version:zip" "$1" &&
		tar -xzf "$1/trino-server-core.tar.gz" -C "$1" --strip-components 1 &&
		rm -r "$1/plugin" &&
		python3 -m zipfile -e "$1/trino-iceberg.zip" "$1/plugin" &&
		rm "$1/trino-server-core.tar.gz" "$1/trino-iceberg.zip"
}

# trino_module copies a module of the newer Trino, with its libraries, into the directory given last.
trino_module() {
	mvn -q -B -f "$root/internal/testing/testenv/trino/pom.xml" dependency:copy-dependencies -DincludeScope=runtime -Dmdep.prependGroupId \
		"-Dtrino.version=$trino_v3_version" "-Dtrino.module=$1" "-DoutputDirectory=$2"
}

# trino_v3 assembles a release that writes format version 3, in the same layout.
# The plugin's jar lacks the service descriptor by which Trino finds it.
trino_v3() {
	trino_module trino-main "$1/lib" &&
		trino_module trino-iceberg "$1/plugin/iceberg" &&
		mkdir -p "$1/META-INF/services" &&
		echo io.trino.plugin.iceberg.IcebergPlugin >"$1/META-INF/services/io.trino.spi.Plugin" &&
		python3 -m zipfile -c "$1/plugin/iceberg/services.jar" "$1/META-INF"
}

setup_engines() {
	require_java
	local name
	for name in clickhouse duckdb-1.4 duckdb-1.5; do
		engines_env "$name"
	done
	engines_env velox "$velox_python_version"
	if [ ! -d "$cache/trino-$trino_version" ]; then
		log "installing Trino $trino_version"
		install_cached "trino-$trino_version" trino || die "Trino $trino_version could not be installed"
	fi
	if [ ! -d "$cache/trino-$trino_v3_version" ]; then
		log "installing Trino $trino_v3_version"
		install_cached "trino-$trino_v3_version" trino_v3 || die "Trino $trino_v3_version could not be installed"
	fi
	if [ ! -d "$cache/nessie-$nessie_version" ]; then
		log "installing Nessie $nessie_version"
		install_cached "nessie-$nessie_version" from_maven "org.projectnessie.nessie:nessie-quarkus:$nessie_version:jar:runner" ||
			die "Nessie $nessie_version could not be installed"
	fi
}

setup_release() {
	[ ! -d "$hatchling" ] || return 0
	log "installing Hatchling $hatchling_version"
	install_cached "hatchling-$hatchling_version" from_pypi "hatchling==$hatchling_version" ||
		die "Hatchling could not be installed; it needs Python with pip"
}

setup_check() {
	from_conda "shellcheck=$shellcheck_version" "shellcheck-$shellcheck_version"
	[ "$(uname)" != Linux ] || require_package systemd systemd-analyze
	install_missing
	# The tests of the wheel install it with the user's Python. Debian and Ubuntu package venv separately.
	python3 -c 'import ensurepip, venv' 2>/dev/null || install_packages python3-venv
	setup_release
	setup_kubernetes
	if [ ! -d "$python_tools" ]; then
		log "installing ruff $ruff_version and mypy $mypy_version"
		install_cached "${python_tools##*/}" python_env "$python_version" "ruff==$ruff_version" "mypy==$mypy_version"
	fi
	if [ ! -x "$golangci_lint" ]; then
		log "building golangci-lint $golangci_version (first run only, takes a few minutes)"
		# The linter supports only Go releases up to the one that built it.
		GOTOOLCHAIN=$go_toolchain install_cached "golangci-lint-$golangci_version-$go_toolchain" \
			go_tool "github.com/golangci/golangci-lint/v2/cmd/golangci-lint@$golangci_version"
	fi
	if [ ! -x "$actionlint" ]; then
		log "building actionlint $actionlint_version"
		install_cached "actionlint-$actionlint_version" go_tool "github.com/rhysd/actionlint/cmd/actionlint@$actionlint_version"
	fi
}

# setup_kubernetes installs Helm and, on Linux, the control plane for the tests in internal/testing/deploy.
setup_kubernetes() {
	from_conda "kubernetes-helm=$helm_version" "kubernetes-helm-$helm_version"
	[ "$(uname)" = Linux ] || return 0
	from_conda "kubernetes-server=$kubernetes_version" "kubernetes-server-$kubernetes_version"
	from_conda "kubernetes-client=$kubernetes_version" "kubernetes-client-$kubernetes_version"
	from_conda "etcd=$etcd_version" "etcd-$etcd_version"
}

# pom_dependencies downloads the dependencies of a POM into the directory given last.
pom_dependencies() { mvn -q -B -f "$1" dependency:copy-dependencies "-DoutputDirectory=$2"; }

# hive_metastore POM DIR downloads Hive Metastore and its schema for PostgreSQL.
hive_metastore() {
	local archive=$2/hive-standalone-metastore-server-bin.tar.gz
	local schema=apache-hive-metastore-$hive_schema_release-bin/scripts/metastore/upgrade/postgres/hive-schema-4.0.0.postgres.sql
	pom_dependencies "$1" "$2" &&
		from_maven "org.apache.hive:hive-standalone-metastore-server:$hive_schema_release:tar.gz:bin" "$2" &&
		tar -xzOf "$archive" "$schema" >"$2/schema.sql" &&
		rm "$archive"
}

setup_hive() {
	require_java17
	local pom=$root/internal/testing/testenv/hive/pom.xml
	install_if_changed hive-metastore "$pom" hive_metastore "$pom"
}

setup_servers() {
	from_conda "seaweedfs=$seaweedfs_version" "seaweedfs-$seaweedfs_version"
	from_conda "garage=$garage_version" "garage-$garage_version"
	require_java17
	local pom=$root/internal/testing/testenv/unity/pom.xml
	install_if_changed unity-catalog "$pom" pom_dependencies "$pom"
}

setup_streams() {
	require_java17
	local engine pom
	for engine in flink kafkaconnect; do
		pom=$root/internal/testing/interop/engines/$engine/pom.xml
		install_if_changed "$engine" "$pom" pom_dependencies "$pom"
	done
}

# setup_lake installs the current PostgreSQL, MinIO and the reference catalog.
setup_lake() {
	from_conda "postgresql=$postgres18_version" "postgresql-$postgres18_version"
	from_conda "minio-server==$minio_version" "minio-$minio_version"
	require_java
	install_if_changed reference-catalog "$reference_pom" pom_dependencies "$reference_pom"
}

setup_demo() {
	local requirements=$root/internal/demo/bakery/requirements.txt
	setup_lake
	install_if_changed demo "$requirements" python_env "$python_version" "--requirement=$requirements"
}

setup_test() {
	from_conda "postgresql=$postgres15_version" "postgresql-$postgres15_version"
	setup_lake
	if [ ! -x "$gotestsum" ]; then
		log "building gotestsum $gotestsum_version"
		install_cached "gotestsum-$gotestsum_version" go_tool "gotest.tools/gotestsum@$gotestsum_version"
	fi
}

# require_c queues a C compiler, which Spin and the race detector need.
require_c() {
	require_package gcc gcc
	[ "$(uname)" != Linux ] || require_package libc6-dev /usr/include/stdlib.h
}

setup_model() {
	require_c
	require_package spin spin
	install_missing
}

setup_integration() {
	require_c
	[ -x /usr/sbin/pgbouncer ] || require_package pgbouncer pgbouncer
	require_package jq jq
	require_package prometheus promtool
	require_package prometheus-pushgateway prometheus-pushgateway
	require_package chromium-headless-shell chromium-headless-shell
	install_missing

	setup_test
	setup_demo
	engines_env python
	setup_hive
	local oracle=$root/internal/testing/oracle/pom.xml
	install_if_changed oracle "$oracle" pom_dependencies "$oracle"
	from_conda "nodejs=$node_version" "nodejs-$node_version"
	if [ ! -d "$cache/azurite-$azurite_version" ]; then
		log "installing Azurite $azurite_version"
		install_cached "azurite-$azurite_version" azurite || die "Azurite $azurite_version could not be installed"
	fi
}

check_go
lock_cache
case ${1:-all} in
check) setup_check ;;
test) setup_test ;;
demo) setup_demo ;;
model) setup_model ;;
integration) setup_integration ;;
spark) setup_spark spark "$spark_scala" "$iceberg_version" ;;
spark-latest) setup_spark spark-latest "$latest_spark_scala" "$latest_iceberg_version" ;;
engines) setup_engines ;;
servers) setup_servers ;;
streams) setup_streams ;;
release) setup_release ;;
bench)
	from_conda "rclone=$rclone_version" rclone
	engines_env bench
	;;
all)
	setup_check
	setup_model
	setup_integration
	;;
*) die "usage: scripts/setup.sh [test|demo|check|model|integration|spark|spark-latest|engines|servers|streams|bench|release]" ;;
esac

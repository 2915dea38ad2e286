#!/usr/bin/env bash
# Builds an archive of compactor and its shell completions for each platform, with a Python wheel, a
# CycloneDX software bill of materials (SBOM) and a checksum file. The builds are reproducible.
#
#   scripts/release.sh DIR [OS/ARCH...]
set -euo pipefail
# shellcheck source=scripts/lib.sh
. "$(dirname "$0")/lib.sh"

[ "$#" -gt 0 ] || die "usage: scripts/release.sh DIR [OS/ARCH...]"
mkdir -p "$1"
out=$(cd "$1" && pwd)
shift
[ "$#" -gt 0 ] || set -- linux/amd64 linux/arm64 darwin/amd64 darwin/arm64
cd "$root"
export GOTOOLCHAIN=$go_toolchain
scripts/setup.sh release
for platform in "$@"; do
	name=compactor-${platform/\//-}
	log "building $name"
	GOOS=${platform%/*} GOARCH=${platform#*/} CGO_ENABLED=0 GOFLAGS='' \
		go build -trimpath -buildvcs=auto -ldflags '-s -w' -o "$out/$name" ./cmd/compactor
	go run "github.com/CycloneDX/cyclonedx-gomod/cmd/cyclonedx-gomod@$cyclonedx_version" bin -json -noserial -notimestamp -output "$out/$name.cdx.json" "$out/$name"
	scripts/package.sh archive "$out/$name" "$out/$name.tar.gz"
	scripts/package.sh wheel "$out/$name" "$platform" "$out"
	rm "$out/$name"
done
cd "$out"
sha256sum compactor-* >SHA256SUMS

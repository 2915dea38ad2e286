#!/usr/bin/env bash
# Builds compactor and tests it end to end: creates a fragmented table, runs every step, and checks
# claims, commits, rows, files and exit codes. By default it starts local servers and tests MinIO
# with static credentials, vended credentials and remote signing. To use other servers, set:
#
#   SMOKE_CATALOG_URI            base URL of the REST catalog
#   SMOKE_CATALOG_CREDENTIAL     client_id:client_secret (default: no authentication)
#   SMOKE_WAREHOUSE              name or location of the warehouse
#   SMOKE_S3_ENDPOINT            object store URL (default: AWS)
#   SMOKE_S3_REGION              object store region (default: us-east-1)
#   SMOKE_S3_ACCESS_KEY_ID       access key (default: vended credentials or remote signing)
#   SMOKE_S3_SECRET_ACCESS_KEY
#   SMOKE_POSTGRES               superuser connection string of a scratch database, in which the
#                                test installs the bakery and sets its window (default: file locks)
set -euo pipefail
# shellcheck source=scripts/lib.sh
. "$(dirname "$0")/lib.sh"

tests='^TestSmoke$'
if [ -z "${SMOKE_CATALOG_URI:-}" ]; then
	"$root/scripts/setup.sh" test
	tests='^TestSmoke(_MinIO)?$'
fi
cd "$root"
# Disable VCS stamping, which fails if another user owns the checkout. The test builds the binary
# without cgo, so the same setting here compiles the dependencies only once.
CGO_ENABLED=0 go test -buildvcs=false -vet=off -count 1 -timeout 30m -tags long,interop -v -run "$tests" ./internal/testing/smoke

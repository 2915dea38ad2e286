package testenv

import "testing"

// SkipIfShort excludes a test from "go test -short", which needs only Go. The constructors of
// PostgreSQL, MinIO and the REST catalog call it, so a test needs it only because it is slow.
func SkipIfShort(tb testing.TB) {
	tb.Helper()
	if testing.Short() {
		tb.Skip("runs without -short")
	}
}

// Integration limits a test to "make test-integration", because it is slow or needs software that
// "make test" does not install.
func Integration(tb testing.TB) {
	tb.Helper()
	if !integration || testing.Short() {
		tb.Skip("runs in make test-integration")
	}
}

// Long limits a test to "make test-long", because it is slow and a faster test covers the same guarantee.
func Long(tb testing.TB) {
	tb.Helper()
	if !FullSweeps || testing.Short() {
		tb.Skip("runs in make test-long")
	}
}

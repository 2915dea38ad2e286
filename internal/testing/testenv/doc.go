// Package testenv starts real servers for tests and injects faults into connections to them.
//
// The core servers are PostgreSQL and a "lake": MinIO with Iceberg's reference REST catalog.
// EachCatalog runs a test against that catalog and a Lakekeeper test double. Servers listen on free
// loopback ports, store data in temporary directories, and stop when the test or package that
// started them finishes. If the test binary is killed, Linux kills them too.
//
// A package whose tests use servers must declare:
//
//	func TestMain(m *testing.M) { testenv.Main(m) }
//
// Postgres and SharedLake give each test its own database or namespace on a shared server. If
// $COMPACTOR_TESTENV names a state file written by scripts/dev-up.sh, the servers in that file are
// used. Otherwise the test binary starts them on first use. NewPostgres and NewLake start dedicated
// servers that a test may stop, kill or reconfigure.
//
// Proxy records, delays, blocks, drops and modifies HTTP traffic to a catalog or object store.
// TCPProxy stalls and resets connections to PostgreSQL.
//
// Functions that take a testing.TB fail the test on error and register their own cleanup. They are
// safe for use by parallel tests.
package testenv

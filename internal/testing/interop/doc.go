// Package interop tests that other engines can use a table after compactor has maintained it.
//
// An engine writes tables to a real S3 server and REST catalog, and compactor maintains them. The
// engine must then read the same rows, also with filters that depend on bounds and partitions.
//
// Build tags select the engines, and scripts/setup.sh has a target of the same name for each:
// "interop" for PyIceberg and DuckDB, plus "spark" for Spark or "engines" for all others. Tests
// without a tag use the tables under testdata, which the engines wrote.
//
// Engines with a Python API run in long-lived processes that exchange lines of JSON with the tests.
package interop

// Package audit reads Parquet files as a second opinion on compactor's writer and on other writers.
//
// [File.Check] decodes every page, and compares the values with everything that readers prune on: the
// manifest entry, the footer's statistics, the page indexes and the Bloom filters. [File.AddRows], [File.Rows]
// and [File.Keys] hash rows as the table's schema presents them ("Column Projection" in the specification), so
// that files can be compared regardless of how they store a value.
//
// A verifier that shares a reader with the writer agrees with its bugs. This package therefore must not
// import package parquet or its subpackages. It decodes with parquet-go, and repeats the rules for
// matching columns, converting types and filling in missing columns on purpose. The writer gets only the output of
// a codec from it; see [Handover].
//
// File contents are untrusted. Sizes are validated before memory is allocated.
package audit

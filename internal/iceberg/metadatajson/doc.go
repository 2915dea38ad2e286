// Package metadatajson reads and writes the JSON form of Iceberg table metadata without loss.
//
// iceberg-go (v0.7.0) does not round-trip that form. It drops unknown fields, reads numeric
// defaults as float64, and writes typed defaults in forms that Iceberg Java rejects. Use [Patch] to
// write a metadata file, [ResolveDefaults] before reading rows, and [MarshalSchema] to embed a
// schema in a manifest or data file.
//
// The package performs no I/O and does not depend on the type of catalog.
package metadatajson

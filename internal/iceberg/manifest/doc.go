// Package manifest reads and writes Iceberg manifests and manifest lists in format versions 1 to 3.
//
// Every snapshot that compactor commits is written by this package. Query engines prune manifests
// by the partition summaries in the manifest list, and decode partition values with the manifest's
// Avro schema, so both must follow the specification for every type and value. If another writer's
// manifest has incorrect bounds, counts or schema (see FindMalformed), the next commit rewrites it.
//
// Sources: the Iceberg specification, "Manifests", "Manifest Lists" and its appendices A (Avro) and
// D (single-value serialization).
package manifest

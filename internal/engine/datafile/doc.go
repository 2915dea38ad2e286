// Package datafile reads and writes the Parquet data files of an Iceberg table.
//
// Inspect reads the footers first. It skips files that cannot be read without risking data loss,
// estimates the memory needed for decoding, and finds the columns that iceberg-go does not read as
// the specification requires. Read corrects those columns: values stored only in the partition
// tuple, INT96 and nanosecond timestamps, and fixed-length DELTA_BYTE_ARRAY values. ReadKeys reads
// the key columns of equality deletes by field ID. A Writer writes one file
// according to the table properties and returns its manifest entry.
package datafile

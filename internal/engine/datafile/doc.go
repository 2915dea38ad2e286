// Package datafile connects a table to the Parquet column pipeline.
//
// A Reader opens a file from its manifest entry and decodes a projection of the table's schema.
// WriterOptions translates the table's properties, and NewDataFile describes a finished output.
package datafile

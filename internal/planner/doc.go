// Package planner decides which data files of an Iceberg table to rewrite together.
//
// [New] reads the manifests of the current snapshot and forms groups of whole files. [Plan.Refresh]
// updates the groups for a later snapshot. A plan also reports skipped files, unused delete files,
// and position deletes that can be merged. [Estimate] returns the memory that a group needs.
//
// [Batches] plans a table that does not fit in memory as a sequence of plans.
//
// Planning never opens a data file. It opens a position delete file only if the bounds do not show
// which data files it references.
package planner

// Package planner decides which files of an Iceberg table to rewrite together. It does no I/O: package
// tableplan reads a snapshot and calls it.
//
// [New] forms groups of whole data files, and [Refresh] continues them in a later snapshot. [NewMerges] plans
// the merging of delete files, and [NewConversion] the conversion of equality deletes. [MinMemory] returns
// the memory that a group needs.
//
// The evaluator judges single files, the backlog weighs shared deletes, pickTier holds back
// expensive merges, the overlapSelector picks files of sorted tables, and the grouper combines their results.
package planner

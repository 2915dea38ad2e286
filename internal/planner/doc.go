// Package planner decides which files of an Iceberg table to rewrite together. It does no I/O: package tableplan reads
// a snapshot and calls it.
//
// [New] forms groups of whole data files, and [Refresh] continues them in a later snapshot. [NewMerges] plans the
// merging of delete files, and [NewConversion] the conversion of equality deletes. [MinMemory] returns the memory that
// a group needs.
//
// The code uses these terms in addition to those of the glossary:
//
//   - A candidate is a data file that has a reason to be rewritten, such as its size or its deletes.
//   - An output is a file that compaction writes or has written. Any other file is a writer's file.
//   - A scope is one partition of one spec (snapshot.Entry.Scope), or the whole table for global equality deletes.
//   - A batch is a part of a table that has too many files to be planned in memory at once.
//   - A partial snapshot omits the cold manifests, in which an earlier run has left no work. A full plan reads them
//     too.
//
// New proceeds as follows. The evaluator finds the candidates, one file at a time. It consults the backlog about
// deletes that several data files share. Group.holdBackLargeFiles holds back the candidates that are too large for the
// others, and the overlapSelector adds files of sorted tables that overlap too much. The grouper drives these stages,
// and packs each partition's candidates into groups.
package planner

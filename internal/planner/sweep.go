package planner

import (
	"compactor/internal/iceberg/snapshot"
)

// A sweep rewrites every data file that has deletes, so that the deleted rows leave storage. The sequence number of a
// delete does not tell when its rows were deleted, because conversions, merges and new deletion vectors repeat older
// deletes. A sweep therefore goes by the age of the data file: it covers the files that were written from the table as it
// was before the sweep began. Its own outputs are newer, so further deletes do not make it rewrite them again.

// needsSweep reports whether the sweep of Options.SweepSequence must rewrite a data file. applied has the file's deletes.
func (e *evaluator) needsSweep(entry *snapshot.Entry, applied snapshot.Applied) bool {
	// Our outputs have the sequence number of the snapshot whose deletes they have applied.
	start := e.options.SweepSequence
	isNewer := entry.Sequence > start || (entry.Sequence == start && isOutput(entry))
	if start == 0 || isNewer {
		return false
	}

	if positionBased := e.snapshot.DeleteLoad(entry, applied).Files - len(applied.Equality); positionBased > 0 {
		return true
	}
	if len(applied.Equality) == 0 {
		return false
	}

	// An equality delete has the deleted keys, so it must go too. A batch cannot judge it by the bounds of other
	// batches' files. Without a conversion, it stays until every older file is rewritten.
	if e.snapshot.IsBatch() && !e.options.ConvertDeletes {
		return true
	}
	if e.hasEqualityMatch == nil {
		e.hasEqualityMatch = e.snapshot.EqualityMatcher()
	}
	return e.hasEqualityMatch(entry)
}

// NeedsSweep reports whether the sweep of Options.SweepSequence must rewrite e, a live data file of p.Snapshot.
func (p *Plan) NeedsSweep(e *snapshot.Entry) bool {
	applied, _ := p.Snapshot.Deletes.ForFile(e) // An error would have kept the snapshot from loading.
	return p.files.needsSweep(e, applied)
}

// keepOnlySwept removes the files that no sweep needs from g, and reports whether any file is left.
func (g *Group) keepOnlySwept() bool {
	var swept []snapshot.File
	for _, f := range g.Files {
		if g.markOf(f).isSwept {
			swept = append(swept, f)
		}
	}
	g.Files = swept
	return len(swept) > 0
}

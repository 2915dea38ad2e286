package survivor

import (
	"context"
	"maps"
	"slices"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/engine"
	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/parquet/audit"
)

// inPasses calls match once for each pass that is needed to hold the hashes of all rows that are marked in files. Rows
// are hashed as schema presents them. others are further files that match reads.
func (s *search) inPasses(ctx context.Context, schema *iceberg.Schema, files []*markedFile, others []snapshot.File, match func(engine.RowScanner) error) error {
	var rows int64
	read := slices.Clone(others)
	for _, m := range files {
		rows += m.candidates.Count
		read = append(read, m.File)
	}
	return s.reader.InPasses(ctx, schema, read, rows, match)
}

// moveMarks marks the rows of outputs that equal a marked row of inputs, and as many of them as survivors as the inputs
// have. The error wraps ErrUndecidable if the outputs have too few. rewrite is the snapshot that added the outputs.
func (s *search) moveMarks(ctx context.Context, rewrite *table.Snapshot, inputs []*markedFile, outputs []snapshot.File) error {
	// The current schema presents both sides alike, whichever columns they store. compactor preserves row IDs, which
	// tell equal rows apart.
	schema := s.tbl.Schema()
	lacksRowIDs := func(m *markedFile) bool { return m.FirstRowID == nil }
	if history.StepOf(rewrite) != "" && !slices.ContainsFunc(inputs, lacksRowIDs) {
		schema = iceberg.SchemaWithRowLineage(schema)
	}

	// The rewrite's own commit may delete rows of its outputs, which other writers deleted from the inputs.
	deleted, err := s.reader.DeletedRows(ctx, outputs)
	if err != nil {
		return err
	}

	return s.inPasses(ctx, schema, inputs, outputs, func(scanner engine.RowScanner) error {
		wanted := map[audit.Key]int64{} // how many survivors with each value are yet to be found
		var missing int64
		for _, m := range inputs {
			err := scanner.Scan(ctx, m.File, func(pos int64, row audit.Key) {
				if m.survivors.Contains(pos) {
					wanted[row]++
					missing++
				} else if m.candidates.Contains(pos) {
					wanted[row] += 0
				}
			})
			if err != nil {
				return err
			}
		}

		// All outputs are read even after the last survivor is found, because every candidate must be known.
		for _, f := range outputs {
			path := f.Data.FilePath()
			err := scanner.Scan(ctx, f, func(pos int64, row audit.Key) {
				left, isCandidate := wanted[row]
				if !isCandidate || deleted[path].Contains(pos) {
					return
				}
				if s.marked[path] == nil {
					s.marked[path] = newMarkedFile(f)
				}
				s.marked[path].candidates.Add(pos)
				if left > 0 {
					s.marked[path].survivors.Add(pos)
					wanted[row]--
					missing--
				}
			})
			if err != nil {
				return err
			}
		}
		if missing > 0 {
			return undecidablef("the files that snapshot %d wrote lack some of the rows", rewrite.SnapshotID)
		}
		return nil
	})
}

// checkEqualRowsAgree checks that it does not matter which of several equal rows were selected as survivors, now that
// another commit deletes the marked rows in gone. It matters if that commit deletes only some of the equal rows, and
// not all of them are survivors. The error then wraps ErrUndecidable.
func (s *search) checkEqualRowsAgree(ctx context.Context, gone rowSets) error {
	files := slices.Collect(maps.Values(s.marked))
	hasChoice := slices.ContainsFunc(files, func(m *markedFile) bool { return m.candidates.Count > m.survivors.Count })
	if gone.count() == 0 || !hasChoice {
		return nil
	}

	type equalRows struct{ anyGone, anyLive, anySpared bool }
	return s.inPasses(ctx, s.tbl.Schema(), files, nil, func(scanner engine.RowScanner) error {
		values := map[audit.Key]equalRows{}
		for _, m := range files {
			goneRows := gone[m.Data.FilePath()]
			err := scanner.Scan(ctx, m.File, func(pos int64, row audit.Key) {
				if !m.candidates.Contains(pos) {
					return
				}
				v, isGone := values[row], goneRows != nil && goneRows.Contains(pos)
				values[row] = equalRows{anyGone: v.anyGone || isGone, anyLive: v.anyLive || !isGone, anySpared: v.anySpared || !m.survivors.Contains(pos)}
			})
			if err != nil {
				return err
			}
		}

		for _, v := range values {
			if v.anyGone && v.anyLive && v.anySpared {
				return undecidablef("another commit deleted some of several equal rows, so the number that should remain is unknown")
			}
		}
		return nil
	})
}

// Package survivor finds the rows that lost deletes have missed, by following them through the history of a branch. A lost
// delete is a position delete that a writer committed after its data file had been replaced. A survivor is a live row
// that such a delete should have removed. Package engine reads the rows and writes the deletes.
// docs/adr/0036-late-deletes-are-rebased.md has the design.
package survivor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/engine"
	"compactor/internal/iceberg/deletefile"
	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/outcome"
	"compactor/internal/parquet/audit"
	"compactor/internal/store"
)

// ErrUndecidable means that the table's history does not show which rows a lost delete should remove, so that only an
// operator can decide.
var ErrUndecidable = errors.New("the surviving rows cannot be identified")

// PreventsHealing reports whether a call of [Find] that failed with err would fail again.
func PreventsHealing(err error) bool {
	lasting := []error{ErrUndecidable, fs.ErrNotExist, store.ErrArchived, manifest.ErrCorrupt, audit.ErrCorrupt, audit.ErrUnsupported}
	return slices.ContainsFunc(lasting, func(target error) bool { return errors.Is(err, target) })
}

func undecidablef(format string, args ...any) error {
	return outcome.Mark(ErrUndecidable, fmt.Errorf(format, args...))
}

// markedFile is a data file that has survivors, which are the rows that lost deletes have missed, or rows with the same
// values. All marked rows are live under the deletes in Applied.
type markedFile struct {
	snapshot.File

	survivors *deletefile.Bitmap // the rows to delete
	// candidates has the survivors and the rows that cannot be told from them. If another writer deletes a candidate,
	// that row may have been the one that a lost delete meant.
	candidates *deletefile.Bitmap
}

func newMarkedFile(f snapshot.File) *markedFile {
	return &markedFile{File: f, survivors: deletefile.NewBitmap(f.Data.Count()), candidates: deletefile.NewBitmap(f.Data.Count())}
}

// rowSets holds rows by data file path.
type rowSets map[string]*deletefile.Bitmap

func (r rowSets) count() (n int64) {
	for _, rows := range r {
		n += rows.Count
	}
	return n
}

// search follows the rows of lost deletes through the history of a branch, oldest snapshot first.
type search struct {
	reader *engine.RowReader
	tbl    *table.Table

	line   []*table.Snapshot      // the retained history of the branch, oldest first
	at     int                    // the index in line of the snapshot that marked describes
	marked map[string]*markedFile // by path

	lost     map[string][]lostRows // by the path of the replaced file, oldest first
	replaced []*snapshot.Entry     // the replaced files
	// newestUpdate is the highest sequence number of a snapshot that has a lost delete and adds rows, or 0.
	newestUpdate int64
}

// lostRows are the rows that one snapshot has failed to delete from one data file.
type lostRows struct {
	write    *table.Snapshot
	isUpdate bool
	parts    [][]int64 // the positions in each of its delete files
}

// Find finds the rows that lost deletes have missed in the current snapshot of tbl. It only reads.
//
// It reads the rows from the replaced files, and finds them by value in the outputs of the rewrite that replaced those
// files, and then in the outputs of any later rewrite. Equal rows are interchangeable, so it selects as many as were
// lost. It never selects an equal row that was in a file that those rewrites left alone.
//
// For example, a rewrite replaces files A and B with C. A writer then deletes the row x of A:
//
//	A  x y      B  x z      C  x x y z
//
// Either x of C is the survivor. If a later commit deletes both, nothing is left to do. If it deletes only one, or
// updates them, the right result is unknown. The error then wraps ErrUndecidable. It also does if compactor did not
// replace a file, or if the snapshot before that rewrite has expired.
func Find(ctx context.Context, reader *engine.RowReader, tbl *table.Table, lost []engine.LostDelete) (*Survivors, error) {
	s := &search{reader: reader, marked: map[string]*markedFile{}, lost: map[string][]lostRows{}}
	if err := s.open(ctx, tbl); err != nil {
		return nil, err
	}
	if err := s.addLostDeletes(ctx, lost); err != nil {
		return nil, err
	}
	replacedAt, err := s.findRewrites(ctx)
	if err != nil {
		return nil, err
	}

	for i := slices.Min(slices.Collect(maps.Values(replacedAt))); i < len(s.line); i++ {
		if err := s.followRewrite(ctx, i, replacedAt); err != nil {
			return nil, err
		}
	}
	subset := snapshot.NewSubset(append(s.markedEntries(), s.replaced...))
	head, err := s.advance(ctx, subset, len(s.line)-1)
	if err != nil {
		return nil, err
	}
	return &Survivors{Lost: lost, search: s, subset: subset, head: head, written: map[string]engine.RowDeletes{}}, nil
}

// open makes s read the history and the files of tbl.
func (s *search) open(ctx context.Context, tbl *table.Table) error {
	s.tbl = tbl
	s.line = slices.Collect(history.Ancestry(tbl.Metadata(), tbl.CurrentSnapshot()))
	slices.Reverse(s.line)
	return s.reader.Open(ctx, tbl)
}

// addLostDeletes fills in s.lost and s.newestUpdate.
func (s *search) addLostDeletes(ctx context.Context, lost []engine.LostDelete) error {
	byWrite := map[int64]map[string][][]int64{}
	for _, l := range lost {
		if byWrite[l.SnapshotID] == nil {
			byWrite[l.SnapshotID] = map[string][][]int64{}
		}
		byWrite[l.SnapshotID][l.DataFile] = append(byWrite[l.SnapshotID][l.DataFile], l.Positions)
	}

	for _, write := range s.line {
		if byWrite[write.SnapshotID] == nil {
			continue
		}
		isUpdate, err := s.addsRows(ctx, write)
		if err != nil {
			return err
		}
		if isUpdate {
			s.newestUpdate = write.SequenceNumber
		}
		for path, parts := range byWrite[write.SnapshotID] {
			s.lost[path] = append(s.lost[path], lostRows{write: write, isUpdate: isUpdate, parts: parts})
		}
	}
	return nil
}

// addsRows reports whether a snapshot adds data files, which may have new versions of the rows that it deletes.
func (s *search) addsRows(ctx context.Context, snap *table.Snapshot) (bool, error) {
	if history.Count(snap, "added-records") > 0 {
		return true, nil
	}
	_, added, err := snapshot.ChangedData(ctx, s.tbl, snap) // Some writers record no counts.
	return len(added) > 0, err
}

// rewrittenFiles returns the inputs and outputs of a snapshot that rewrites data files, and nothing for other snapshots.
func (s *search) rewrittenFiles(ctx context.Context, snap *table.Snapshot) (inputs, outputs []*snapshot.Entry, err error) {
	if history.Summary(snap).Operation != table.OpReplace || history.Count(snap, "deleted-data-files") == 0 {
		return nil, nil, nil
	}
	return snapshot.ChangedData(ctx, s.tbl, snap)
}

// findRewrites returns the index in s.line of the rewrite that replaced each file in s.lost, by path. It fills in
// s.replaced.
func (s *search) findRewrites(ctx context.Context) (map[string]int, error) {
	// The oldest snapshot does not count, because only its parent would show which rows were deleted before.
	replacedAt := map[string]int{}
	for i := len(s.line) - 1; i > 0 && len(replacedAt) < len(s.lost); i-- {
		if history.StepOf(s.line[i]) == "" {
			continue
		}
		inputs, _, err := s.rewrittenFiles(ctx, s.line[i])
		if err != nil {
			return nil, err
		}
		for _, e := range inputs {
			if s.lost[e.Path()] != nil && replacedAt[e.Path()] == 0 {
				replacedAt[e.Path()] = i
				s.replaced = append(s.replaced, e)
			}
		}
	}

	for _, path := range slices.Sorted(maps.Keys(s.lost)) {
		if replacedAt[path] == 0 {
			return nil, undecidablef("another tool removed %s, or the last snapshot that had it has expired", path)
		}
	}
	return replacedAt, nil
}

// followRewrite moves the marks from the inputs of the snapshot s.line[i] to its outputs, if it is a rewrite. It first
// marks the lost rows of the inputs that replacedAt assigns to that snapshot.
func (s *search) followRewrite(ctx context.Context, i int, replacedAt map[string]int) error {
	rewrite := s.line[i]
	inputs, outputs, err := s.rewrittenFiles(ctx, rewrite)
	inputs = slices.DeleteFunc(inputs, func(e *snapshot.Entry) bool { return s.marked[e.Path()] == nil && replacedAt[e.Path()] != i })
	if err != nil || len(inputs) == 0 {
		return err
	}

	// Rows stay in their partition unless they move to another spec.
	outputs = slices.DeleteFunc(outputs, func(out *snapshot.Entry) bool {
		return !slices.ContainsFunc(inputs, func(in *snapshot.Entry) bool { return in.Spec() != out.Spec() || in.Scope() == out.Scope() })
	})
	subset := snapshot.NewSubset(slices.Concat(s.markedEntries(), inputs, outputs))
	before, err := s.advance(ctx, subset, i-1)
	if err != nil {
		return err
	}
	for _, e := range inputs {
		if replacedAt[e.Path()] == i {
			if err := s.markLostRows(ctx, before, e.Path()); err != nil {
				return err
			}
		}
	}

	var from []*markedFile
	for _, e := range inputs {
		if m := s.marked[e.Path()]; m != nil {
			from = append(from, m)
			delete(s.marked, e.Path())
		}
	}
	s.at = i
	if len(from) == 0 {
		return nil
	}

	after, err := subset.Load(ctx, s.tbl, rewrite)
	if err != nil {
		return err
	}
	var to []snapshot.File
	for _, e := range outputs {
		f, err := liveFile(after, e.Path())
		if err != nil {
			return err
		}
		to = append(to, f)
	}
	return s.moveMarks(ctx, rewrite, from, to)
}

// liveFile returns the data file at path with its deletes. The error wraps ErrUndecidable unless the snapshot lists the
// file exactly once.
func liveFile(in *snapshot.Snapshot, path string) (snapshot.File, error) {
	e := in.ByPath[path]
	if e == nil || in.IsDuplicate(path) {
		return snapshot.File{}, undecidablef("snapshot %d does not list %s exactly once", in.ID, path)
	}
	applied, err := in.Deletes.ForFile(e)
	if err != nil {
		return snapshot.File{}, outcome.Mark(ErrUndecidable, err)
	}
	return snapshot.File{Data: e.File, SequenceNumber: e.Sequence, FirstRowID: e.File.FirstRowID(), Entry: e, Applied: applied}, nil
}

// markLostRows marks the lost rows of the replaced file at path. before is the last snapshot that has the file. Rows
// that were already deleted there did not survive. A deletion vector repeats such rows.
func (s *search) markLostRows(ctx context.Context, before *snapshot.Snapshot, path string) error {
	f, err := liveFile(before, path)
	if err != nil {
		return err
	}
	deleted, err := s.reader.DeletedRows(ctx, []snapshot.File{f})
	if err != nil {
		return err
	}
	m := cmp.Or(s.marked[path], newMarkedFile(f))

	for _, l := range s.lost[path] {
		rows, again := deletefile.NewBitmap(f.Data.Count()), deletefile.NewBitmap(f.Data.Count())
		for _, positions := range l.parts {
			for _, pos := range positions {
				if pos >= 0 && !deleted[path].Contains(pos) {
					rows.Add(pos)
				}
			}
		}
		positions := rows.Positions()
		for _, pos := range positions {
			if m.candidates.Contains(pos) {
				again.Add(pos)
			}
		}

		// Another lost delete may already have meant the same rows.
		if again.Count > 0 && l.isUpdate {
			return errUpdatedAgain(l.write)
		}
		if err := s.checkEqualRowsAgree(ctx, rowSets{path: again}); err != nil {
			return err
		}
		m.survivors = m.survivors.With(positions)
		m.candidates = m.candidates.With(positions)
		if m.candidates.Count > 0 {
			s.marked[path] = m
		}
	}
	return nil
}

func errUpdatedAgain(update *table.Snapshot) error {
	return undecidablef("snapshot %d updated or copied a row that another commit deletes, so the new version may be unwanted", update.SnapshotID)
}

func (s *search) markedEntries() (entries []*snapshot.Entry) {
	for _, m := range s.marked {
		entries = append(entries, m.Entry)
	}
	return entries
}

// advance moves the search to the snapshot s.line[to], and returns that snapshot's files in subset, which must include
// the marked files. No rewrite in between may have replaced a marked file. Rows that were deleted in between lose their
// marks, provided that this settles their lost deletes. Otherwise the error wraps ErrUndecidable.
func (s *search) advance(ctx context.Context, subset *snapshot.Subset, to int) (*snapshot.Snapshot, error) {
	current, gone, err := s.findGoneRows(ctx, subset, s.line[to])
	if err != nil {
		return nil, err
	}
	if err := s.rejectUpdates(ctx, subset, historyPoint{index: s.at}, historyPoint{index: to, gone: gone.count()}); err != nil {
		return nil, err
	}
	if err := s.checkEqualRowsAgree(ctx, gone); err != nil {
		return nil, err
	}

	for path, rows := range gone {
		m := s.marked[path]
		isGone := rows.Contains
		m.survivors = deletefile.NewBitmap(m.Data.Count()).With(slices.DeleteFunc(m.survivors.Positions(), isGone))
		m.candidates = deletefile.NewBitmap(m.Data.Count()).With(slices.DeleteFunc(m.candidates.Positions(), isGone))
		if m.candidates.Count == 0 {
			delete(s.marked, path)
		}
	}
	s.at = to
	return current, s.adoptDeletes(current)
}

// adoptDeletes records that the marked rows are live in current, so that its deletes need not be read again.
func (s *search) adoptDeletes(current *snapshot.Snapshot) (err error) {
	for path, m := range s.marked {
		if m.File, err = liveFile(current, path); err != nil {
			return err
		}
	}
	return nil
}

// findGoneRows loads the files of subset at a later snapshot, and returns them with the marked rows that are no longer
// live there. It reads only the delete files that are new.
func (s *search) findGoneRows(ctx context.Context, subset *snapshot.Subset, at *table.Snapshot) (*snapshot.Snapshot, rowSets, error) {
	current, err := subset.Load(ctx, s.tbl, at)
	if err != nil {
		return nil, nil, err
	}

	gone := rowSets{}
	var files []snapshot.File
	for path, m := range s.marked {
		if current.ByPath[path] == nil {
			gone[path] = m.candidates
			continue
		}
		f, err := liveFile(current, path)
		if err != nil {
			return nil, nil, err
		}
		f.Applied = engine.AddedDeletes(m.Applied, f.Applied)
		files = append(files, f)
	}

	deleted, err := s.reader.DeletedRows(ctx, files)
	for path, rows := range deleted {
		isUnmarked := func(pos int64) bool { return !s.marked[path].candidates.Contains(pos) }
		if positions := slices.DeleteFunc(rows.Positions(), isUnmarked); len(positions) > 0 {
			gone[path] = deletefile.NewBitmap(s.marked[path].Data.Count()).With(positions)
		}
	}
	return current, gone, err
}

// historyPoint is a snapshot, by its index in search.line, with the number of marked rows that are gone in it.
type historyPoint struct {
	index int
	gone  int64
}

// rejectUpdates finds the snapshots after from and up to to that deleted marked rows, by bisection. A plain delete does
// what the lost delete should have done. The error wraps ErrUndecidable if a new version of such a row may exist.
func (s *search) rejectUpdates(ctx context.Context, subset *snapshot.Subset, from, to historyPoint) error {
	if from.gone == to.gone {
		return nil
	}
	if to.index-from.index > 1 {
		middle := historyPoint{index: (from.index + to.index) / 2}
		_, gone, err := s.findGoneRows(ctx, subset, s.line[middle.index])
		if err != nil {
			return err
		}
		middle.gone = gone.count()
		if err := s.rejectUpdates(ctx, subset, from, middle); err != nil {
			return err
		}
		return s.rejectUpdates(ctx, subset, middle, to)
	}

	deleter := s.line[to.index]
	isUpdate, err := s.addsRows(ctx, deleter)
	if err != nil {
		return err
	}
	if isUpdate {
		return errUpdatedAgain(deleter)
	}

	// An update whose delete was lost has still inserted its new version of the row. If that update came after deleter, it
	// has brought back a row that deleter had removed. If deleter only applies lost deletes, the writers' own deletes are
	// older than its sequence number, so any such update may have come after them.
	appliesEarlierDeletes := len(history.ResolvedDeletes(deleter)) > 0
	if s.newestUpdate > deleter.SequenceNumber || (s.newestUpdate > 0 && appliesEarlierDeletes) {
		return undecidablef("snapshot %d deleted a row that another commit may have updated, so the new version may be unwanted", deleter.SnapshotID)
	}
	return nil
}

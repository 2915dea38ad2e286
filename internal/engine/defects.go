package engine

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/engine/datafile"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/outcome"
	"compactor/internal/parallel"
	"compactor/internal/parquet"
	"compactor/internal/parquet/audit"
	"compactor/internal/parquet/splice"
	"compactor/internal/planner"
	"compactor/internal/store/tableio"
)

// defects lists the inputs of a group that can make its outputs wrong although the writer works correctly.
type defects struct {
	// unusable has the files that are corrupt, or that have rows of another partition. They cannot be rewritten.
	unusable []SkippedFile
	// untrusted has the paths of the files whose statistics, page indexes, Bloom filters or page headers contradict
	// their values. They can be rewritten by encoding all values again.
	untrusted map[string]bool
}

func (d defects) isEmpty() bool { return len(d.unusable)+len(d.untrusted) == 0 }

var errStrayRowsInGroup = outcome.Mark(datafile.ErrUnsupported, errors.New("a row of this group of files is outside its partition"))

// findDefects reads the inputs of res after its outputs have failed verification with mismatch, and returns the defects that the
// rewrite did not know of.
func (r *Rewriter) findDefects(ctx context.Context, a auditor, res *Result, mismatch error) (defects, error) {
	var mu sync.Mutex
	found := defects{untrusted: make(map[string]bool)}
	err := r.withScanPool(ctx, 0, largestRowGroup(res.Group), func(pool *parallel.Pool) error {
		a.opts.Pool = pool
		return parallel.ForEach(ctx, pool.Workers(), res.Group.Files, func(ctx context.Context, _ int, f snapshot.File) error {
			isTrusted, err := a.inspectInput(ctx, f)
			mu.Lock()
			defer mu.Unlock()
			switch path := f.Data.FilePath(); {
			case datafile.IsUnusable(err):
				found.unusable = append(found.unusable, newSkippedFile(f, err))
			case err != nil:
				return err
			case !isTrusted && !res.untrusted[path]:
				found.untrusted[path] = true
			}
			return nil
		})
	})

	// The outputs have the rows and the partition of the inputs, so an input has stray rows too. It does not show in a
	// file that lacks the column, or that stores it in another unit.
	if found.isEmpty() && errors.Is(mismatch, errStrayRows) && !planner.NeedsFanout(res.Group.OutputTable(a.tbl), res.Group) {
		for _, f := range res.Group.Files {
			found.unusable = append(found.unusable, SkippedFile{File: f.Data, Err: errStrayRowsInGroup})
		}
	}
	return found, err
}

// inspectInput decodes the data file f, and reports whether the metadata that a rewrite takes over from it is right.
// If the file cannot be rewritten, datafile.IsUnusable is true for the error.
func (a auditor) inspectInput(ctx context.Context, f snapshot.File) (isTrusted bool, _ error) {
	if f.Entry != nil {
		f.Data = withNaNCounts{f.Data, f.Entry.NaNs}
	}
	var report audit.Report
	err := a.open(f, func(file *audit.File, e audit.Entry) (err error) {
		report, err = file.Check(ctx, e, nil)
		return err
	})

	isTrusted = true
	for _, m := range report.Mismatches {
		if m.Subject == audit.Partition {
			return false, &parquet.UnsupportedError{Rule: splice.RulePartition, Detail: m.Detail}
		}
		isTrusted = isTrusted && !slices.Contains([]audit.Subject{audit.Index, audit.Format, audit.Counts}, m.Subject)
	}
	return isTrusted, markUnreadable(err)
}

// withNaNCounts restores the NaN counts of a planned file, which a snapshot.Entry stores separately.
type withNaNCounts struct {
	iceberg.DataFile

	counts map[int]int64
}

func (f withNaNCounts) NaNValueCounts() map[int]int64 { return f.counts }

// startOver deletes the outputs of res, and replaces res with the result of rewriting its group with the defects in
// mind. This process must have rewritten res.
func (res *Result) startOver(ctx context.Context, tbl *table.Table, found defects) error {
	if _, err := res.files.Remove(ctx, tbl, res.created); err != nil {
		return err
	}

	next := Result{Group: res.Group, Skipped: res.Skipped, untrusted: found.untrusted, rewriter: res.rewriter, files: res.files, cache: res.cache}
	next.hasHiddenDefect = res.hasHiddenDefect || len(found.unusable) > 0
	maps.Copy(next.untrusted, res.untrusted)
	for path := range found.untrusted {
		res.rewriter.opts.Logger.Warn().Str("group", res.Group.ID).Str("file", path).
			Msg("the metadata of an input contradicts its values; rewriting the group without trusting that metadata")
	}
	if len(found.unusable) > 0 {
		if err := next.skip(found.unusable); err != nil {
			next.Err = fmt.Errorf("rewrite %s: %w", res.Group.Name(), err)
		}
	}

	*res = next
	if res.Err == nil {
		newFiles := func() *tableio.Files { return res.files.Part(tableio.NewUploadBudget(0)) }
		res.rewriter.rewriteGroup(ctx, tbl, newFiles, res, func() {})
	}
	return nil
}

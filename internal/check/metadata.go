package check

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/branchview"
)

// MetadataChecker checks snapshots of one version of a table. They share the work that depends on the length of its history.
type MetadataChecker struct {
	info    *tableInfo
	putBack []Finding
}

// NewMetadataChecker returns a checker for the snapshots of tbl.
func NewMetadataChecker(tbl *table.Table) MetadataChecker {
	return MetadataChecker{info: newTableInfo(tbl), putBack: checkPutBack(branchview.Main(tbl), nil)}
}

// Check returns the errors that Table would find in the manifest list and the manifests of a snapshot, and an
// unfinished repair that endangers files. The findings have no fixes. It sends no request for data or delete files.
// If skips is not nil, it selects the manifests to leave out. It finds nothing in a snapshot
// that is too large for memory bytes.
//
// The caller must confirm that the snapshot has not expired during the call.
func (c MetadataChecker) Check(ctx context.Context, snapshot *table.Snapshot, skips func(iceberg.ManifestFile) bool, memory int64) ([]Finding, error) {
	o := Options{Memory: memory, metadataOnly: true, skips: skips}.withDefaults()
	src, err := newSource(ctx, c.info, o, newContentReader(o))
	if err != nil {
		return nil, err
	}
	findings, err := newWalk(src, o).check(ctx, src.readList(snapshot, false))
	if errors.Is(err, errMemory) {
		return nil, nil
	}
	if err = cmp.Or(context.Cause(ctx), err); err != nil {
		return nil, err
	}

	findings = append(findings, c.putBack...)
	slices.SortFunc(findings, compareFindings)
	for _, f := range findings {
		if f.Kind == Unchecked && !errors.Is(f.Err, errMemory) {
			return nil, fmt.Errorf("read %s %s: %w", f.FileType, f.File, f.Err)
		}
	}
	return slices.DeleteFunc(findings, func(f Finding) bool { return f.Severity != Error }), nil
}

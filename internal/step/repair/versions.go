package repair

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/check"
	"compactor/internal/parallel"
	"compactor/internal/result"
	"compactor/internal/store"
	"compactor/internal/tablename"
	"compactor/internal/textfmt"
	"compactor/internal/trash"
)

type versionIndex struct {
	trash  *trash.Trash
	copies map[string]trash.File // of the missing files that a repair restores by itself
	byPath map[string]*result.ObjectVersion
	err    error // why the index may be incomplete
	failed bool  // another attempt could find more
}

// findVersions looks in the trash and among the bucket's object versions for the files of findings.
func findVersions(ctx context.Context, files *store.FS, tbl *table.Table, findings []check.Finding) versionIndex {
	index := versionIndex{trash: trash.New(files, tbl, nil), copies: map[string]trash.File{}, byPath: map[string]*result.ObjectVersion{}}
	var mu sync.Mutex
	err := parallel.ForEach(ctx, parallel.Requests, findings, func(ctx context.Context, _ int, f check.Finding) error {
		if f.Kind != check.Missing && f.Kind != check.Corrupt && !contradictsRows(f) {
			return nil
		}
		version, err := files.WithContext(ctx).PreviousVersion(f.File, f.RecordedSize)

		mu.Lock()
		defer mu.Unlock()
		if errors.Is(err, store.ErrVersionsUnknown) {
			index.err = err
			return nil
		}

		// Any version of a missing file is worth a look before the file is dropped.
		if version != nil && (f.Kind == check.Missing || f.RecordedSize == 0 || version.Size == f.RecordedSize) {
			index.byPath[f.File] = newVersion(version)
			if c := trash.PreviousVersion(f.File, version); version.ID != "" && isExactCopy(f, c) {
				index.copies[f.File] = c
			}
		}
		return err
	})
	if err != nil {
		index.err, index.failed = err, true
	}
	index.searchTrash(ctx, tablename.Of(tbl), findings)
	return index
}

func (index *versionIndex) searchTrash(ctx context.Context, name string, findings []check.Finding) {
	var paths []string
	for _, f := range findings {
		if f.Kind == check.Missing {
			paths = append(paths, f.File)
		}
	}
	if len(paths) == 0 {
		return
	}

	found, err := index.trash.Find(ctx, paths)
	if err != nil {
		index.err, index.failed = cmp.Or(index.err, err), index.failed || !store.CannotList(err)
	}
	for _, f := range findings {
		c, ok := found[f.File]
		if !ok {
			continue
		}
		command := "compactor restore " + textfmt.ShellQuote(name) + " --run " + textfmt.ShellQuote(c.Run)
		index.byPath[f.File] = &result.ObjectVersion{TrashRun: c.Run, Bytes: c.Bytes, Command: command}
		if isExactCopy(f, c) {
			index.copies[f.File] = c
		}
	}
}

// contradictsRows reports whether an overwrite with a file of the same size would explain a finding.
func contradictsRows(f check.Finding) bool {
	return f.Kind == check.WrongMetrics || f.Kind == check.WrongRecordCount || f.Kind == check.WrongPartition
}

// checkCorrections returns the reason why entries must not be adjusted to their files' rows, or "".
func (p *plan) checkCorrections() string {
	for _, f := range p.fixed {
		switch versions := p.planner.versions; {
		case !contradictsRows(f) || p.planner.opts.IgnoreVersions:
		case versions.byPath[f.File] != nil:
			return "files that contradict their entries may have been overwritten; restore their earlier versions, or accept their rows with --ignore-versions"
		case versions.failed:
			return searchFailed
		}
	}
	return ""
}

// checkGivingUp returns the reason why commits must not be given up to get rid of the findings, or "".
func (p *planner) checkGivingUp() string {
	canRestore := func(f check.Finding) bool { return f.Severity == check.Error && p.versions.byPath[f.File] != nil }
	switch {
	case p.opts.IgnoreVersions:
		return ""
	case slices.ContainsFunc(p.findings, canRestore):
		return "the trash or the bucket has earlier versions of broken files; restore them, or give up the commits anyway with --ignore-versions"
	case p.versions.failed:
		return searchFailed
	default:
		return ""
	}
}

const searchFailed = "the search for earlier versions of files failed; try again, or use --ignore-versions"

// advice returns what the operator can do about a finding that remains.
func (p *planner) advice(f check.Finding) string {
	needsOverride := isMissingManifest(f) || f.Repairable && len(f.Entries) > 0 && (f.Kind == check.Missing || contradictsRows(f))
	if needsOverride && p.versions.byPath[f.File] != nil {
		return f.Fix + " --ignore-versions"
	}
	return f.Fix
}

func newVersion(v *store.Version) *result.ObjectVersion {
	bucket, key := textfmt.ShellQuote(v.Bucket), textfmt.ShellQuote(v.Key)
	if v.ID == "" {
		return &result.ObjectVersion{Command: fmt.Sprintf("aws s3api list-object-versions --bucket %s --prefix %s", bucket, key)}
	}

	// The AWS CLI escapes the key. Unlike removing a delete marker, a copy also undoes an overwrite.
	source := textfmt.ShellQuote(v.Bucket + "/" + v.Key + "?versionId=" + v.ID)
	return &result.ObjectVersion{
		ID: v.ID, Bytes: v.Size, Modified: &v.ModTime,
		Command: fmt.Sprintf("aws s3api copy-object --bucket %s --key %s --copy-source %s", bucket, key, source),
	}
}

package check

import (
	"context"
	"errors"
	"io/fs"
	"path"
	"strings"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog"
	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/iceberg/metadatajson"
	"compactor/internal/store"
	"compactor/internal/tablename"
	"compactor/internal/textfmt"
	"compactor/internal/trash"
)

// Unloadable checks a table that the catalog failed to load with loadErr. It returns a report with one finding if the
// store confirms that the current metadata file is missing or corrupt, and otherwise loadErr. It ignores all options
// except IgnoreCopies.
func Unloadable(ctx context.Context, cat Entries, ident table.Identifier, loadErr error, o Options) (Report, error) {
	location, err := cat.MetadataLocation(ctx, ident)
	if err != nil {
		return Report{}, loadErr
	}
	rep, err := LostMetadata(ctx, cat, ident, location, o)
	if err != nil || rep == nil {
		return Report{}, loadErr
	}
	return *rep, nil
}

// Entries gives access to tables that do not load. catalog.Catalog describes the methods.
type Entries interface {
	IsMetastore() bool
	MetadataLocation(ctx context.Context, ident table.Identifier) (string, error)
	PreviousMetadataLocation(ctx context.Context, ident table.Identifier) (string, error)
	Files(ctx context.Context, location string) *store.FS
}

// LostMetadata returns a report with one finding if a table's current metadata file, which is at location, is
// missing or corrupt. Otherwise it returns nil. It ignores all options except IgnoreCopies.
func LostMetadata(ctx context.Context, cat Entries, ident table.Identifier, location string, o Options) (*Report, error) {
	files := cat.Files(ctx, location)
	lost, err := checkMetadataFile(files, location)
	if err != nil || lost == nil {
		return nil, err
	}

	rep := &Report{
		Table:            tablename.String(ident),
		MetadataLocation: location,
		Status:           Broken,
		Refs:             []Ref{},
		Findings:         []Finding{*lost},
		repointCaveat:    catalog.RepointCaveat(cat),
		commands:         textfmt.CommandsOf(ctx),
	}
	f := &rep.Findings[0]

	// A copy of the file loses no commit, so it is the best fix.
	metadataDir, _ := path.Split(location)
	tableLocation := strings.TrimSuffix(metadataDir, "/metadata/")
	rep.findCopies(ctx, files, trash.At(files, tableLocation), o)
	f.Fix = rep.fix(*f)
	if f.IsRestorable() {
		return rep, nil
	}

	var earlier []version
	previous, err := cat.PreviousMetadataLocation(ctx, ident)
	if err == nil {
		earlier, err = findEarlierVersions(ctx, files, location, previous)
	}
	rep.offerEarlierVersions(f, earlier, err)
	return rep, nil
}

// offerEarlierVersions adds to the finding of a lost metadata file how to return to one of the earlier versions.
// searchErr is the reason if there are none.
func (r *Report) offerEarlierVersions(f *Finding, earlier []version, searchErr error) {
	for _, v := range earlier {
		f.Candidates = append(f.Candidates, v.location)
	}

	switch {
	case searchErr != nil:
		f.Message += "; no earlier version can be named: " + searchErr.Error()
		f.Fix = "if the table's directory or bucket was renamed, rename it back; otherwise " + f.Fix
	case len(earlier) == 1:
		f.Message += "; the newest usable version is " + earlier[0].location
		f.Fix += ", or give up the commits after " + UpdatedAt(earlier[0].meta) + ": " + r.repoint(earlier[0].location)
	default:
		f.Message += "; the newest usable version is ambiguous, because only one of these files was committed:"
		for _, v := range earlier {
			f.Message += " " + v.String()
		}
		f.Fix += ", or find the committed FILE in the logs of the catalog or the writers, and give up the later commits: " + r.repoint("FILE")
	}
}

// checkMetadataFile returns a finding if a metadata file does not exist or is not JSON. It accepts any JSON,
// because another engine may be able to read a file that iceberg-go rejects.
func checkMetadataFile(files *store.FS, location string) (*Finding, error) {
	subject := Finding{FileType: MetadataFile, File: location}
	raw, err := metadatafile.Read(files, location)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return new(subject.problem(Missing, "it does not exist")), nil
	case err != nil:
		return nil, err
	}
	if err := metadatajson.Decode(raw, &struct{}{}); err != nil {
		return new(subject.problem(Corrupt, "it is unreadable: %v", err)), nil
	}
	return nil, nil
}

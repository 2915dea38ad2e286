package check

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog"
	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/iceberg/metadatajson"
	"compactor/internal/store"
	"compactor/internal/tablename"
	"compactor/internal/textfmt"
	"compactor/internal/trash"
)

// Unloadable checks a table that the catalog failed to load with loadErr. It returns a report with one finding if the
// store confirms that the current metadata file is missing or corrupt, and otherwise loadErr. Of o, only IgnoreCopies applies.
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
// missing or corrupt. Otherwise it returns nil. Of o, only IgnoreCopies applies.
func LostMetadata(ctx context.Context, cat Entries, ident table.Identifier, location string, o Options) (*Report, error) {
	files := cat.Files(ctx, location)
	lost, err := checkMetadataFile(files, location)
	if err != nil || lost == nil {
		return nil, err
	}

	dir, _ := path.Split(location)
	rep := &Report{Table: tablename.String(ident), MetadataLocation: location, Status: Broken, Refs: []Ref{}, Findings: []Finding{*lost}}
	rep.repointCaveat = catalog.RepointCaveat(cat)
	rep.commands = textfmt.CommandsOf(ctx)
	rep.findCopies(ctx, files, trash.At(files, strings.TrimSuffix(dir, "/metadata/")), o)
	f := &rep.Findings[0]
	f.Fix = rep.fix(*f)
	if f.IsRestorable() {
		return rep, nil
	}

	var earlier []version
	previous, err := cat.PreviousMetadataLocation(ctx, ident)
	if err == nil {
		earlier, err = findEarlierVersions(ctx, files, location, previous)
	}
	for _, v := range earlier {
		f.Candidates = append(f.Candidates, v.location)
	}

	switch {
	case err != nil:
		f.Message += "; no earlier version can be named: " + err.Error()
		f.Fix = "if the table's directory or bucket was renamed, rename it back; otherwise " + f.Fix
	case len(earlier) == 1:
		f.Message += "; the newest usable version is " + earlier[0].location
		f.Fix += ", or give up the commits after " + UpdatedAt(earlier[0].meta) + ": " + rep.repoint(earlier[0].location)
	default:
		f.Message += "; the newest usable version is ambiguous, because only one of these files was committed:"
		for _, v := range earlier {
			f.Message += " " + v.String()
		}
		f.Fix += ", or find the committed FILE in the logs of the catalog or the writers, and give up the later commits: " + rep.repoint("FILE")
	}
	return rep, nil
}

// checkMetadataFile returns a finding if a metadata file does not exist or is not JSON, and nil if it is
// JSON: what iceberg-go rejects may be valid for another engine.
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

// InSameDirectory reports whether two locations differ only in the file name.
func InSameDirectory(a, b string) bool {
	dirA, _ := path.Split(a)
	dirB, _ := path.Split(b)
	return dirA == dirB
}

// UpdatedAt formats the time of a version's commit.
func UpdatedAt(meta table.Metadata) string {
	return textfmt.ExactTime(time.UnixMilli(meta.LastUpdatedMillis()))
}

// version is a readable metadata file.
type version struct {
	location string
	meta     table.Metadata
}

func (v version) String() string {
	if head := v.meta.CurrentSnapshot(); head != nil {
		return fmt.Sprintf("%s (%s, %s)", v.location, UpdatedAt(v.meta), history.Describe(head))
	}
	return fmt.Sprintf("%s (%s)", v.location, UpdatedAt(v.meta))
}

// findEarlierVersions returns the newest version before lost that is readable and may have been committed.
// It returns several files if nothing shows which of them was committed. previous is the catalog's
// previous location, or "".
//
// A writer that loses a commit conflict may leave a complete metadata file with the same version number as the
// winner's. A file was committed if the catalog or the metadata log of any other file names it. Otherwise
// its current manifest list must be readable, because Iceberg Java deletes the list of a failed commit.
func findEarlierVersions(ctx context.Context, files *store.FS, lost, previous string) (newest []version, _ error) {
	if InSameDirectory(previous, lost) && metadatafile.Version(previous) <= metadatafile.Version(lost) {
		switch meta, _, err := loadVersion(files, previous); {
		case err != nil:
			return nil, err
		case meta != nil:
			return []version{{previous, meta}}, nil
		}
	}

	// List the metadata files up to the lost version, newest first.
	dir, _ := path.Split(lost)
	last := metadatafile.Version(lost)
	var locations []string
	for o, err := range files.List(ctx, dir) {
		if err != nil {
			return nil, err
		}
		if metadatafile.IsName(o.Path) && metadatafile.Version(o.Path) <= last {
			locations = append(locations, dir+path.Base(o.Path)) // As the catalog spells it.
		}
	}
	slices.SortStableFunc(locations, func(a, b string) int { return cmp.Compare(metadatafile.Version(b), metadatafile.Version(a)) })

	committed := map[int]string{metadatafile.Version(previous): path.Base(previous), last: path.Base(lost)}
	tables := map[string]bool{}
	for i, location := range locations {
		number := metadatafile.Version(location)
		isTied := len(newest) > 0 && number == metadatafile.Version(newest[0].location)
		if i >= maxUnknownVersions && !isTied {
			break
		}
		meta, hasList, err := loadVersion(files, location)
		switch {
		case err != nil:
			return nil, err
		case meta == nil:
			continue
		}
		tables[meta.TableUUID().String()] = true
		if len(tables) > 1 {
			return nil, fmt.Errorf("%s has the metadata files of several tables", dir)
		}

		for _, logged := range history.MetadataLog(meta) {
			n := metadatafile.Version(logged)
			committed[n] = cmp.Or(committed[n], path.Base(logged))
		}
		mayBeCommitted := committed[number] == path.Base(location) || (committed[number] == "" && hasList)
		if mayBeCommitted && (len(newest) == 0 || isTied) {
			newest = append(newest, version{location, meta})
		}
	}
	if len(newest) == 0 {
		return nil, fmt.Errorf("none of the latest files in %s is usable", dir)
	}
	return newest, nil
}

// loadVersion returns nil if a metadata file is missing or corrupt. hasList is also false if its current manifest
// list is. After any other failure, naming an older version would give up more commits than necessary.
func loadVersion(files *store.FS, location string) (_ table.Metadata, hasList bool, _ error) {
	meta, err := metadatafile.Load(files, location)
	if err != nil {
		if lost, _ := checkMetadataFile(files, location); lost != nil {
			return nil, false, nil
		}
		return nil, false, err
	}
	if head := meta.CurrentSnapshot(); head != nil {
		_, err = manifest.Reader{Storage: files}.List(*head)
	}
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, manifest.ErrCorrupt) {
		return meta, false, nil
	}
	return meta, true, err
}

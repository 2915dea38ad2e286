package check

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/iceberg/metadatajson"
	"compactor/internal/store"
	"compactor/internal/tablename"
)

// Unloadable checks a table that the catalog failed to load with loadErr. It returns a report if the
// store confirms that the current metadata file is missing or corrupt, and otherwise loadErr.
func Unloadable(ctx context.Context, cat *catalog.Catalog, ident table.Identifier, loadErr error) (Report, error) {
	location, err := cat.MetadataLocation(ctx, ident)
	if err != nil {
		return Report{}, loadErr
	}
	files := cat.Files(ctx, location)
	f, err := MetadataIsLost(files, location)
	if err != nil || f == nil {
		return Report{}, loadErr
	}

	rep := Report{Table: tablename.String(ident), MetadataLocation: location, Status: Broken, Refs: []Ref{}, canRepoint: true}
	f.Fix = rep.fix(*f)
	switch earlier, meta, err := findEarlierVersion(ctx, files, location); {
	case err != nil:
		f.Message += "; no earlier version can be named: " + err.Error()
		f.Fix = "if the table's directory or bucket was renamed, rename it back; otherwise " + f.Fix
	default:
		f.Message += "; the newest usable version is " + earlier
		f.Fix += ", or give up the commits after " + UpdatedAt(meta) + ": " + rep.repoint(earlier)
	}
	rep.Findings = []Finding{*f}
	return rep, nil
}

// MetadataIsLost returns a finding if a metadata file does not exist or is not JSON, and nil if it is
// JSON: what iceberg-go rejects may be valid for another engine.
func MetadataIsLost(files *store.FS, location string) (*Finding, error) {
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
	return time.UnixMilli(meta.LastUpdatedMillis()).UTC().Format(time.RFC3339)
}

// findEarlierVersion returns the newest version before lost whose current manifest list is readable. A
// writer deletes the list of a failed commit.
func findEarlierVersion(ctx context.Context, files *store.FS, lost string) (location string, newest table.Metadata, _ error) {
	dir, _ := path.Split(lost)
	var earlier []store.Object
	for o, err := range files.List(ctx, dir) {
		if err != nil {
			return "", nil, err
		}
		if metadatafile.IsName(o.Path) && metadatafile.Version(o.Path) < metadatafile.Version(lost) {
			earlier = append(earlier, o)
		}
	}
	slices.SortFunc(earlier, func(a, b store.Object) int {
		return cmp.Or(cmp.Compare(metadatafile.Version(b.Path), metadatafile.Version(a.Path)), b.ModTime.Compare(a.ModTime))
	})

	for _, o := range earlier[:min(len(earlier), maxUnknownVersions)] {
		o.Path = dir + path.Base(o.Path) // As the catalog spells it.
		meta, err := loadUsable(files, o.Path)
		switch {
		case err != nil:
			return "", nil, err
		case meta == nil:
		case newest == nil:
			location, newest = o.Path, meta
		case meta.TableUUID() != newest.TableUUID():
			return "", nil, fmt.Errorf("%s has the metadata files of several tables", dir)
		}
	}
	if newest == nil {
		return "", nil, fmt.Errorf("none of the latest files in %s is usable", dir)
	}
	return location, newest, nil
}

// loadUsable returns nil if a version or its current manifest list is missing or corrupt. After any other
// failure, naming an older version would give up more commits than necessary.
func loadUsable(files *store.FS, location string) (table.Metadata, error) {
	meta, err := metadatafile.Load(files, location)
	if err != nil {
		if lost, _ := MetadataIsLost(files, location); lost != nil {
			return nil, nil
		}
		return nil, err
	}
	if head := meta.CurrentSnapshot(); head != nil {
		_, err = manifest.Reader{Storage: files}.List(*head)
	}
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, manifest.ErrCorrupt) {
		return nil, nil
	}
	return meta, err
}

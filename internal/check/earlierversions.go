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

	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/store"
	"compactor/internal/textfmt"
)

// version is a readable metadata file.
type version struct {
	location string
	meta     table.Metadata
	// hasManifestList is false if the manifest list of the current snapshot is missing or corrupt.
	hasManifestList bool
}

func (v version) String() string {
	if head := v.meta.CurrentSnapshot(); head != nil {
		return fmt.Sprintf("%s (%s, %s)", v.location, UpdatedAt(v.meta), history.Describe(head))
	}
	return fmt.Sprintf("%s (%s)", v.location, UpdatedAt(v.meta))
}

// maxSearchedVersions is how many metadata files findEarlierVersions reads, unless more have the same number.
const maxSearchedVersions = 8

// findEarlierVersions returns the newest version before the metadata file lost that is readable and may have been
// committed. It returns several files with one version number if nothing shows which of them was committed. previous is
// the location that the catalog has recorded as the previous one, or "".
func findEarlierVersions(ctx context.Context, files *store.FS, lost, previous string) ([]version, error) {
	// The catalog's own record needs no search.
	if InSameDirectory(previous, lost) && metadatafile.Version(previous) <= metadatafile.Version(lost) {
		v, isReadable, err := loadVersion(files, previous)
		if err != nil {
			return nil, err
		}
		if isReadable {
			return []version{v}, nil
		}
	}

	dir, _ := path.Split(lost)
	locations, err := listVersions(ctx, files, dir, metadatafile.Version(lost))
	if err != nil {
		return nil, err
	}

	committed := committedNames{}
	committed.add(lost)
	if previous != "" {
		committed.add(previous)
	}

	// The search continues after the first find, to collect the other files with that number. It also reads a few older
	// files, which may show that the directory is shared.
	var newest []version
	tableUUIDs := map[string]bool{}
	for i, location := range locations {
		isTied := len(newest) > 0 && metadatafile.Version(location) == metadatafile.Version(newest[0].location)
		if i >= maxSearchedVersions && !isTied {
			break
		}

		v, isReadable, err := loadVersion(files, location)
		if err != nil {
			return nil, err
		}
		if !isReadable {
			continue
		}
		tableUUIDs[v.meta.TableUUID().String()] = true
		if len(tableUUIDs) > 1 {
			return nil, fmt.Errorf("%s has the metadata files of several tables", dir)
		}

		for _, logged := range history.MetadataLog(v.meta) {
			committed.add(logged)
		}
		if committed.mayInclude(v) && (len(newest) == 0 || isTied) {
			newest = append(newest, v)
		}
	}
	if len(newest) == 0 {
		return nil, fmt.Errorf("none of the latest files in %s is usable", dir)
	}
	return newest, nil
}

// committedNames has, by version number, the names of the metadata files that the catalog or a metadata log mentions.
// The number alone is not enough: a writer that loses a conflict may leave a complete file with the winner's number.
type committedNames map[int]string

// add records that the file at location was committed, unless another file with its number is already recorded.
func (c committedNames) add(location string) {
	number := metadatafile.Version(location)
	if c[number] == "" {
		c[number] = path.Base(location)
	}
}

// mayInclude reports whether v may have been committed. If no file with its number is recorded, its manifest list
// decides, because Iceberg Java deletes the list of a failed commit.
func (c committedNames) mayInclude(v version) bool {
	name := c[metadatafile.Version(v.location)]
	if name == "" {
		return v.hasManifestList
	}
	return name == path.Base(v.location)
}

// listVersions returns the metadata files in dir whose version number is at most last, newest first.
func listVersions(ctx context.Context, files *store.FS, dir string, last int) ([]string, error) {
	var locations []string
	for object, err := range files.List(ctx, dir) {
		if err != nil {
			return nil, err
		}
		if metadatafile.IsName(object.Path) && metadatafile.Version(object.Path) <= last {
			locations = append(locations, dir+path.Base(object.Path)) // As the catalog spells it.
		}
	}
	slices.SortStableFunc(locations, func(a, b string) int { return cmp.Compare(metadatafile.Version(b), metadatafile.Version(a)) })
	return locations, nil
}

// loadVersion reads a metadata file. isReadable is false if the file is missing or corrupt. Any other failure is an
// error, because naming an older version instead would give up more commits than necessary.
func loadVersion(files *store.FS, location string) (v version, isReadable bool, err error) {
	meta, err := metadatafile.Load(files, location)
	if err != nil {
		if finding, _ := checkMetadataFile(files, location); finding != nil { // It is missing, or not JSON.
			return version{}, false, nil
		}
		return version{}, false, err
	}

	v = version{location: location, meta: meta, hasManifestList: true}
	if head := meta.CurrentSnapshot(); head != nil {
		_, err = manifest.Reader{Storage: files}.List(*head)
	}
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, manifest.ErrCorrupt) {
		v.hasManifestList = false
		return v, true, nil
	}
	return v, true, err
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

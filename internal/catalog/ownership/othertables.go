package ownership

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"slices"
	"strings"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/iceberg/metadatajson"
	"compactor/internal/outcome"
	"compactor/internal/parallel"
	"compactor/internal/store"
	"compactor/internal/store/tablepath"
	"compactor/internal/tablename"
	"compactor/internal/textfmt"
)

// Listing is what a listing of a table's directories shows about other tables.
type Listing struct {
	Roots    []string
	Metadata map[string][]store.Object // metadata files that the table does not reference, by directory
	// Dropped holds the UUIDs of tables that the operator has declared as dropped.
	Dropped []string
	// Reads is how many metadata files can be read concurrently.
	Reads int
}

// OtherTables are the Iceberg tables whose metadata files are in another table's directories.
type OtherTables struct {
	// Nested maps the directories that only other tables use to a metadata file of each.
	Nested map[string]*metadatafile.Header
	// Predecessors had the table's location before it was created, or are empty.
	Predecessors []*Predecessor
}

// Predecessor is a table that was dropped without purging, or renamed, before another table took its location.
type Predecessor struct {
	UUID       string
	Metadata   []store.Object          // all of its metadata files
	Versions   []*metadatafile.Outline // the versions without a successor; nil if IsDeclared
	IsDeclared bool                    // the operator has declared it as dropped

	// IsEmpty means that its only version has no snapshots, so it owns no other files and can be of any age. A
	// failed attempt to create a table that exists leaves such a version.
	IsEmpty bool
}

// DroppedTablesCommand returns the command with which the operator declares tables as dropped.
func DroppedTablesCommand(tbl *table.Table, uuids []string) string {
	command := "compactor orphans " + textfmt.ShellQuote(tablename.Of(tbl))
	for _, id := range uuids {
		command += " --dropped-table " + textfmt.ShellQuote(id)
	}
	return command
}

// FindOtherTables reads the start of every listed metadata file, because any of them could reveal another
// table. It returns ErrSkipped if such a table uses tbl's location and is not a predecessor.
func (c *Checker) FindOtherTables(ctx context.Context, files *store.FS, tbl *table.Table, l Listing) (OtherTables, error) {
	found := OtherTables{Nested: map[string]*metadatafile.Header{}}
	var sharing []*metadatafile.Header
	for _, dir := range slices.Sorted(maps.Keys(l.Metadata)) {
		if tablepath.IsUnderAny(dir, slices.Collect(maps.Keys(found.Nested))) {
			continue
		}
		others, err := groupByTable(ctx, files, tbl, l.Metadata[dir], l.Reads)
		if err != nil {
			return found, fmt.Errorf("read unreferenced metadata in %s: %w", dir, err)
		}

		for _, other := range others {
			p := &Predecessor{UUID: other.newest.UUID, Metadata: other.files}
			p.IsDeclared = slices.ContainsFunc(l.Dropped, func(id string) bool { return strings.EqualFold(id, p.UUID) })
			if p.IsDeclared {
				found.Predecessors = append(found.Predecessors, p)
				continue
			}

			if nested, isSeparate := separateDirs(tbl, other.newest, l.Roots); isSeparate {
				for _, tree := range nested {
					found.Nested[tree] = other.newest
				}
				continue
			}

			var lastWriteMs int64
			if p.Versions, lastWriteMs, err = readHeads(files, other.files); err != nil {
				return found, err
			}
			p.IsEmpty = len(p.Metadata) == 1 && len(p.Versions) == 1 && len(p.Versions[0].Snapshots) == 0
			if p.IsEmpty || precedes(p.Versions, lastWriteMs, tbl) {
				found.Predecessors = append(found.Predecessors, p)
			} else {
				sharing = append(sharing, other.newest)
			}
		}
	}
	if len(sharing) == 0 {
		return found, nil
	}
	return found, c.explainSharing(ctx, tbl, sharing, l.Dropped)
}

// explainSharing returns the error for tables that use tbl's location. dropped is as in Listing.
func (c *Checker) explainSharing(ctx context.Context, tbl *table.Table, sharing []*metadatafile.Header, dropped []string) error {
	neighbors, err := c.Search(ctx, tbl, Nearest)
	if err != nil {
		return err
	}
	uuids := slices.Clone(dropped)
	for _, other := range sharing {
		if name := neighbors.NameOf(other.UUID); name != "" {
			return SharedLocationError(name, tbl.Location())
		}
		uuids = append(uuids, other.UUID)
	}
	return outcome.WithLimitation(outcome.LimitationSharedLocation, fmt.Errorf("shared location: %s also belongs to another table (uuid %s, metadata %s), "+
		"whose files cannot be distinguished from orphans; if that table was permanently dropped, and not just renamed, run: %s: %w",
		tbl.Location(), sharing[0].UUID, sharing[0].Path, DroppedTablesCommand(tbl, uuids), outcome.ErrSkipped))
}

// separateDirs returns the directories of another table that are under the roots. It returns false if one of its
// directories contains tbl's location or a root.
func separateDirs(tbl *table.Table, other *metadatafile.Header, roots []string) (nested []string, isSeparate bool) {
	if tablepath.InMetadataDir(tbl, other.Path) {
		return nil, false
	}
	for _, dir := range other.Directories(tablepath.Parent(other.Path)) {
		switch isInside := tablepath.IsUnderAny(dir, roots); {
		case tablepath.IsUnderAny(tbl.Location(), []string{dir}), !isInside && tablepath.ContainsAnyDir(dir, roots):
			return nil, false
		case isInside:
			nested = append(nested, dir)
		}
	}
	return nested, true
}

// precedes reports whether the versions are of a table that had tbl's location, and was created and last written
// before tbl's history begins. Maintenance does not count, because it continues on a renamed table.
func precedes(versions []*metadatafile.Outline, lastWriteMs int64, tbl *table.Table) bool {
	knownSinceMs := tbl.Metadata().LastUpdatedMillis()
	for entry := range tbl.Metadata().PreviousFiles() {
		knownSinceMs = min(knownSinceMs, entry.TimestampMs)
	}
	for _, s := range tbl.Metadata().Snapshots() {
		knownSinceMs = min(knownSinceMs, s.TimestampMs)
	}

	for _, v := range versions {
		firstMs := v.UpdatedMs
		if len(v.Log) > 0 {
			firstMs = v.Log[0].TimestampMs
		}
		if tablepath.ParseDir(v.Location) != tablepath.ParseDir(tbl.Location()) || max(firstMs, lastWriteMs) > knownSinceMs {
			return false
		}
	}
	return len(versions) > 0
}

// readHeads returns the versions that are in no other version's metadata log, and the time of the last write in Unix
// milliseconds. The newest file must come first.
func readHeads(files *store.FS, objects []store.Object) (heads []*metadatafile.Outline, lastWriteMs int64, _ error) {
	logged := map[uint64]bool{}
	for _, object := range objects {
		// After a compaction and an expiration, only earlier versions show the last write.
		isHead := !logged[VersionKey(object.Path)]
		if !isHead && lastWriteMs > 0 {
			continue
		}
		v, err := metadatafile.ReadOutline(files, object.Path)
		if err != nil {
			return nil, 0, err
		}
		if v == nil {
			continue
		}

		lastWriteMs = max(lastWriteMs, v.LastWrite().TimestampMs)
		if isHead {
			heads = append(heads, v)
			for _, entry := range v.Log {
				logged[VersionKey(entry.MetadataFile)] = true
			}
		}
	}
	return heads, lastWriteMs, nil
}

// listedTable holds the metadata files that one table has in a directory, newest first.
type listedTable struct {
	newest *metadatafile.Header
	files  []store.Object
}

// groupByTable returns the other tables than tbl that have metadata among objects. It ignores all other files.
func groupByTable(ctx context.Context, files *store.FS, tbl *table.Table, objects []store.Object, reads int) (tables []*listedTable, _ error) {
	objects = slices.SortedFunc(slices.Values(objects), newestFirst)
	ids := make([]string, len(objects))
	err := parallel.ForEach(ctx, parallel.Requests, objects, func(_ context.Context, i int, o store.Object) (err error) {
		ids[i], err = peekTableUUID(files, o.Path)
		return err
	})
	if err != nil {
		return nil, err
	}

	// A compressed file needs its whole header, and so does a table without a UUID.
	err = parallel.ForEach(ctx, reads, objects, func(_ context.Context, i int, o store.Object) error {
		if ids[i] != "" {
			return nil
		}
		header, err := metadatafile.ReadHeader(files, o.Path)
		if header != nil && !header.BelongsTo(tbl) {
			ids[i] = cmp.Or(strings.ToLower(header.UUID), header.Location, o.Path)
		}
		return err
	})
	if err != nil {
		return nil, err
	}

	byID := map[string]*listedTable{}
	for i, id := range ids {
		if id == "" || id == tbl.Metadata().TableUUID().String() {
			continue
		}
		if byID[id] == nil {
			header, err := metadatafile.ReadHeader(files, objects[i].Path)
			if err != nil {
				return nil, err
			}
			if header == nil {
				continue
			}
			byID[id] = &listedTable{newest: header}
			tables = append(tables, byID[id])
		}
		byID[id].files = append(byID[id].files, objects[i])
	}
	return tables, nil
}

func newestFirst(a, b store.Object) int {
	return cmp.Or(b.ModTime.Compare(a.ModTime), strings.Compare(b.Path, a.Path))
}

// uuidPeekBytes is how much of a metadata file is read to find the table UUID, which all known
// writers put near the start. A table with a commit every minute has tens of thousands of metadata
// files of several megabytes each.
const uuidPeekBytes = 4 << 10

// peekTableUUID returns the lowercase table UUID from the start of a metadata file, or "" if the
// UUID is not there.
func peekTableUUID(files *store.FS, path string) (id string, err error) {
	file, _, err := files.OpenTail(path, uuidPeekBytes) // Understating the file size limits the read.
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil // The file was deleted after the listing.
	}
	if err != nil {
		return "", fmt.Errorf("read metadata file %s: %w", path, err)
	}
	defer func() { err = errors.Join(err, file.Close()) }()

	if metadatajson.Scan(io.NewSectionReader(file, 0, uuidPeekBytes), metadatajson.Members{"table-uuid": &id}) != nil {
		return "", nil //nolint:nilerr // It may be compressed.
	}
	return strings.ToLower(id), nil
}

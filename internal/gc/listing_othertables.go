package gc

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"slices"
	"strings"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/outcome"
	"compactor/internal/parallel"
	"compactor/internal/planner"
	"compactor/internal/store"
	"compactor/internal/tablename"
	"compactor/internal/tablepath"
)

// findOtherTables returns the listed directory trees that belong to other tables. It returns
// ErrSkipped if another table shares this table's location.
//
// It reads the start of every unreferenced metadata file, because any of them could reveal another
// table. Files that are not table metadata are ignored.
func (l *listing) findOtherTables(ctx context.Context, files *store.FS, tbl *table.Table) ([]string, error) {
	own := []tablepath.Path{tablepath.ParseDir(tablepath.Parent(tbl.MetadataLocation())), tablepath.ParseDir(tbl.Location() + "/metadata")}
	var trees []string
	for _, dir := range slices.Sorted(maps.Keys(l.metadata)) {
		if tablepath.IsUnderAny(dir, trees) {
			continue
		}
		found, err := l.otherTablesIn(ctx, files, dir, tbl)
		if err != nil {
			return nil, err
		}
		for _, d := range found {
			otherDirs := d.Directories(dir)
			if slices.Contains(own, tablepath.ParseDir(dir)) {
				otherDirs = append(otherDirs, tbl.Location())
			}
			excluded, err := l.excludeOtherTableDirs(tbl, d, otherDirs)
			if err != nil {
				return nil, err
			}
			trees = append(trees, excluded...)
		}
	}

	// ownership.Checker.Check rejects another format in the table's own location.
	for _, dir := range slices.Sorted(maps.Keys(l.otherFormats)) {
		if !tablepath.IsUnderAny(tbl.Location(), []string{dir}) && !tablepath.IsUnderAny(dir, trees) {
			trees = append(trees, dir)
			l.rep.Skipped = append(l.rep.Skipped, planner.Skip{Subject: dir, Reason: "it holds a " + l.otherFormats[dir] + " table"})
		}
	}
	return trees, nil
}

// excludeOtherTableDirs returns the directories of another table that are under the roots, and reports them
// as skipped. It returns ErrSkipped if such a directory contains this table's location or a root.
func (l *listing) excludeOtherTableDirs(tbl *table.Table, d *metadatafile.Header, otherDirs []string) (trees []string, err error) {
	for _, t := range otherDirs {
		inside := tablepath.IsUnderAny(t, l.roots)
		containsTable := inside && tablepath.IsUnderAny(tbl.Location(), []string{t})
		containsRoot := !inside && tablepath.ContainsAnyDir(t, l.roots)
		switch {
		case containsTable || containsRoot:
			return nil, fmt.Errorf("shared location: %s also belongs to another table (uuid %s, location %s, metadata %s), "+
				"whose files cannot be distinguished from orphans of %s; if that table was permanently dropped, and not just renamed, pass --dropped-table %s to delete its files: %w",
				t, d.UUID, d.Location, d.Path, tablename.Of(tbl), d.UUID, outcome.ErrSkipped)
		case !inside:
			continue
		}
		trees = append(trees, t)
		reason := fmt.Sprintf("it holds another table (uuid %s, metadata %s)", d.UUID, d.Path)
		l.rep.Skipped = append(l.rep.Skipped, planner.Skip{Subject: t, Reason: reason})
	}
	return trees, nil
}

// otherTablesIn returns the newest metadata of each other table in dir. Old metadata files of
// dropped tables become candidates instead.
func (l *listing) otherTablesIn(ctx context.Context, files *store.FS, dir string, tbl *table.Table) ([]*metadatafile.Header, error) {
	list := slices.SortedFunc(slices.Values(l.metadata[dir]), func(a, b store.Object) int { return b.ModTime.Compare(a.ModTime) })
	ids := make([]string, len(list))
	err := parallel.ForEach(ctx, parallel.Requests, list, func(_ context.Context, i int, c store.Object) (err error) {
		ids[i], err = peekTableUUID(files, c.Path)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("read unreferenced metadata in %s: %w", dir, err)
	}

	// Read a file in full only if it is unidentified, is the newest of another table, or may be deleted.
	seen := map[string]bool{tbl.Metadata().TableUUID().String(): true}
	var unknown []store.Object
	for i, id := range ids {
		if id == "" || !seen[id] || l.isDropped(id) {
			unknown = append(unknown, list[i])
		}
		seen[id] = true
	}
	docs := make([]*metadatafile.Header, len(unknown))
	err = parallel.ForEach(ctx, l.metadataReads(), unknown, func(_ context.Context, i int, c store.Object) (err error) {
		docs[i], err = metadatafile.ReadHeader(files, c.Path)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("read unreferenced metadata in %s: %w", dir, err)
	}

	var found []*metadatafile.Header
	for i, d := range docs {
		switch {
		case d == nil || d.BelongsTo(tbl):
		case !l.isDropped(d.UUID):
			found = append(found, d)
		case l.isOld(unknown[i]):
			l.candidates.add(orphanFile(unknown[i]))
			l.rep.Kept.Metadata--
		}
	}
	return found, nil
}

// isDropped reports whether the operator declared the table with this UUID as dropped.
func (l *listing) isDropped(id string) bool {
	return slices.ContainsFunc(l.droppedUUIDs, func(uuid string) bool { return strings.EqualFold(uuid, id) })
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

	in := json.NewDecoder(io.NewSectionReader(file, 0, uuidPeekBytes))
	if first, err := in.Token(); err != nil || first != json.Delim('{') {
		return "", nil //nolint:nilerr // It may be compressed.
	}
	for in.More() {
		var value json.RawMessage
		key, err := in.Token()
		if err != nil || in.Decode(&value) != nil {
			break
		}
		if key == "table-uuid" && json.Unmarshal(value, &id) == nil {
			return strings.ToLower(id), nil
		}
	}
	return "", nil
}

package steptest

import (
	"context"
	"crypto/sha256"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"
)

// RequireUnchanged checks that the table and its files are unchanged and the claim is released.
func (f *Fixture) RequireUnchanged(before *table.Table, files []string) {
	f.T.Helper()
	current := f.Load()
	require.Equal(f.T, before.MetadataLocation(), current.MetadataLocation(), "nothing was committed")
	require.Equal(f.T, files, f.Files(), "no file was added or deleted")
	require.False(f.T, f.Claim.IsHeld(), "the claim was released")
}

// ReachableFiles returns the sorted local paths of all files reachable from the table's snapshots.
func (f *Fixture) ReachableFiles() []string {
	f.T.Helper()
	tbl := f.Load()
	fio, err := tbl.FS(context.Background())
	require.NoError(f.T, err)

	set := map[string]bool{}
	for _, s := range tbl.Metadata().Snapshots() {
		set[s.ManifestList] = true
		manifests := decodeOnce(f, s.ManifestList, func() []iceberg.ManifestFile {
			manifests, err := s.Manifests(fio)
			require.NoError(f.T, err)
			return manifests
		})
		for _, m := range manifests {
			set[m.FilePath()] = true
			maps.Copy(set, decodeOnce(f, m.FilePath(), func() map[string]bool {
				live := map[string]bool{}
				for e, err := range m.Entries(fio, true) {
					require.NoError(f.T, err)
					live[e.DataFile().FilePath()] = true
				}
				return live
			}))
		}
	}
	for s := range tbl.Metadata().Statistics() {
		set[s.StatisticsPath] = true
	}

	var out []string
	for p := range set {
		out = append(out, strings.TrimPrefix(p, "file://"))
	}
	slices.Sort(out)
	return out
}

// decodeOnce caches the result of decode by the contents of a file. iceberg-go takes milliseconds to parse the
// schema of each Avro file, which would dominate a sweep.
func decodeOnce[T any](f *Fixture, location string, decode func() T) T {
	contents, err := os.ReadFile(strings.TrimPrefix(location, "file://"))
	require.NoError(f.T, err)
	key := sha256.Sum256(contents)
	cached, _ := f.decoded.Load(key)
	value, found := cached.(T)
	if !found {
		value = decode()
		f.decoded.Store(key, value)
	}
	return value
}

// CurrentFiles returns the live data and delete files of the current snapshot.
func CurrentFiles(t *testing.T, tbl *table.Table) []iceberg.DataFile {
	t.Helper()
	fio, err := tbl.FS(context.Background())
	require.NoError(t, err)
	manifests, err := tbl.CurrentSnapshot().Manifests(fio)
	require.NoError(t, err)

	var files []iceberg.DataFile
	for _, m := range manifests {
		for e, err := range m.Entries(fio, true) {
			require.NoError(t, err)
			files = append(files, e.DataFile())
		}
	}
	return files
}

// Files returns the sorted paths of all files in the warehouse except metadata.json files.
func (f *Fixture) Files() []string {
	f.T.Helper()
	var out []string
	require.NoError(f.T, filepath.WalkDir(filepath.Join(f.Dir, "warehouse"), func(p string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() && !strings.HasSuffix(p, ".metadata.json") {
			out = append(out, p)
		}
		return err
	}))
	slices.Sort(out)
	return out
}

// TenDays is older than any minimum age that the tests set.
const TenDays = 240 * time.Hour

// WriteOrphan writes an unreferenced file of the given age under dir and returns its path.
func (f *Fixture) WriteOrphan(dir, relative string, age time.Duration) string {
	f.T.Helper()
	p := strings.TrimPrefix(dir, "file://") + "/" + relative
	require.NoError(f.T, os.MkdirAll(filepath.Dir(p), 0o755))
	require.NoError(f.T, os.WriteFile(p, []byte("stray"), 0o600))
	f.SetAge(p, age)
	return p
}

// SetAge backdates a file.
func (f *Fixture) SetAge(p string, age time.Duration) {
	f.T.Helper()
	at := time.Now().Add(-age)
	require.NoError(f.T, os.Chtimes(p, at, at))
}

// AllFiles returns all files of the fixture except the catalog database.
func (f *Fixture) AllFiles() []string {
	f.T.Helper()
	var out []string
	require.NoError(f.T, filepath.WalkDir(f.Dir, func(p string, d os.DirEntry, err error) error {
		if err == nil && !d.IsDir() && !strings.Contains(filepath.Base(p), "catalog.db") {
			out = append(out, p)
		}
		return err
	}))
	return out
}

// AgeAllFiles makes every file ten days old, so that no file is protected by its age.
func (f *Fixture) AgeAllFiles() {
	for _, p := range f.AllFiles() {
		f.SetAge(p, TenDays)
	}
}

// RequireDeleted checks that, of the files in before, exactly those in want were deleted, and that
// the claim was released.
func (f *Fixture) RequireDeleted(before []string, want ...string) {
	f.T.Helper()
	after := f.AllFiles()
	var deleted []string
	for _, p := range before {
		if !slices.Contains(after, p) {
			deleted = append(deleted, p)
		}
	}

	require.ElementsMatch(f.T, want, deleted)
	require.False(f.T, f.Claim.IsHeld(), "the claim was released")
}

// Checkpoint returns a function that puts the table and all files back in their present state, which is much
// faster than creating the table again. It relies on files never being modified in place.
func (f *Fixture) Checkpoint() (restore func()) {
	f.T.Helper()
	location := f.Load().MetadataLocation()
	files := f.AllFiles()
	backup := f.T.TempDir()
	for i, path := range files {
		require.NoError(f.T, os.Link(path, filepath.Join(backup, strconv.Itoa(i))))
	}

	return func() {
		require.NoError(f.T, os.RemoveAll(filepath.Join(f.Dir, "warehouse")))
		for i, path := range files {
			require.NoError(f.T, os.MkdirAll(filepath.Dir(path), 0o755))
			require.NoError(f.T, os.Link(filepath.Join(backup, strconv.Itoa(i)), path))
		}
		f.PointEntry(f.Ident, location)
	}
}

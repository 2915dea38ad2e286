package ownership_test

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	icebergio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog/ownership"
	"compactor/internal/outcome"
	"compactor/internal/store"
	"compactor/internal/store/backends"
	"compactor/internal/testing/storetest"
)

type object = map[string]any

// version describes a metadata file, for histories that would take many real commits. Paths are relative to a lake.
type version struct {
	file     string
	hour     int       // when it was written
	log      []version // oldest first
	location string
	paths    map[string]string // properties that name a directory
	write    int               // the hour and the ID of its only snapshot, whose manifest list is list-ID.avro; 0 for none
	members  object            // replace those of the file
}

// committed returns a version of the table in the directory t, with a name like 00003-a.metadata.json.
func committed(hour int, suffix string, log ...version) version {
	return version{file: fmt.Sprintf("t/metadata/%05d-%s.metadata.json", hour, suffix), hour: hour, log: log, location: "t"}
}

func (v version) storedAs(file string) version     { v.file = file; return v }
func (v version) locatedIn(dir string) version     { v.location = dir; return v }
func (v version) writtenAt(hour int) version       { v.write = hour; return v }
func (v version) with(members object) version      { v.members = members; return v }
func (v version) withPath(key, dir string) version { v.paths = map[string]string{key: dir}; return v }

func (v version) time() time.Time { return time.Date(2025, 1, 1, v.hour, 0, 0, 0, time.UTC) }

// lake is a directory of handwritten files.
type lake struct {
	t     *testing.T
	root  string // a URL that ends with a slash
	files *store.FS
	fault func(storetest.Call) error
}

func newLake(t *testing.T) *lake {
	t.Helper()
	l := &lake{t: t, root: "file://" + t.TempDir() + "/", fault: func(storetest.Call) error { return nil }}
	stores, err := backends.New(store.Options{Wrap: storetest.New(func(c storetest.Call) storetest.Fault { return storetest.Fault{Err: l.fault(c)} }).Wrap})
	require.NoError(t, err)
	l.files = stores.FS(t.Context(), nil)
	return l
}

func (l *lake) put(file string, content []byte) {
	l.t.Helper()
	path := strings.TrimPrefix(l.root, "file://") + file
	require.NoError(l.t, os.MkdirAll(filepath.Dir(path), 0o700))
	require.NoError(l.t, os.WriteFile(path, content, 0o600))
}

func (l *lake) encode(v version) []byte {
	l.t.Helper()
	log, properties := []object{}, object{}
	for _, entry := range v.log {
		log = append(log, object{"metadata-file": l.root + entry.file, "timestamp-ms": entry.time().UnixMilli()})
	}
	for key, dir := range v.paths {
		properties[key] = l.root + dir
	}
	doc := object{
		"format-version": 1, "table-uuid": "9c12d441-03fe-4693-9a96-a0705ddf69c1", "location": l.root + v.location,
		"last-updated-ms": v.time().UnixMilli(), "metadata-log": log, "properties": properties, "last-column-id": 1, "partition-spec": []object{},
		"schema": object{"type": "struct", "fields": []object{{"id": 1, "name": "id", "type": "long", "required": true}}},
	}
	if v.write != 0 {
		doc["current-snapshot-id"] = v.write
		doc["snapshots"] = []object{{
			"snapshot-id": v.write, "timestamp-ms": version{hour: v.write}.time().UnixMilli(),
			"manifest-list": fmt.Sprintf("%slist-%d.avro", l.root, v.write), "summary": object{"operation": "append"},
		}}
	}
	for key, value := range v.members {
		doc[key] = value
		if value == nil {
			delete(doc, key)
		}
	}
	data, err := json.Marshal(doc)
	require.NoError(l.t, err)
	return data
}

// store writes metadata files and their manifest lists, and returns the metadata files as a listing would.
func (l *lake) store(versions ...version) (listed []store.Object) {
	l.t.Helper()
	for _, v := range versions {
		data := l.encode(v)
		if strings.Contains(v.file, ".gz.") {
			var compressed bytes.Buffer
			w := gzip.NewWriter(&compressed)
			_, err := w.Write(data)
			require.NoError(l.t, cmp.Or(err, w.Close()))
			data = compressed.Bytes()
		}
		l.put(v.file, data)
		require.NoError(l.t, os.Chtimes(strings.TrimPrefix(l.root, "file://")+v.file, v.time(), v.time()))
		if v.write != 0 {
			l.put(fmt.Sprintf("list-%d.avro", v.write), nil)
		}
		listed = append(listed, store.Object{Path: l.root + v.file, ModTime: v.time()})
	}
	return listed
}

// table returns v as the current version of the named table.
func (l *lake) table(name string, v version) *table.Table {
	l.t.Helper()
	meta, err := table.ParseMetadataBytes(l.encode(v))
	require.NoError(l.t, err)
	return table.New(strings.Split(name, "."), meta, l.root+v.file, func(context.Context) (icebergio.IO, error) { return l.files, nil }, nil)
}

// requireOutagesStop fails each request of check in turn. A check that went on would decide without knowing all files.
func (l *lake) requireOutagesStop(check func() error) {
	l.t.Helper()
	for n := 1; ; n++ {
		var failed storetest.Call
		requests := 0
		l.fault = func(c storetest.Call) error {
			if c.Op == storetest.Read {
				return nil
			}
			requests++
			if requests != n {
				return nil
			}
			failed = c
			return storetest.ErrInjected
		}
		err := check()
		if requests < n {
			return
		}
		require.ErrorIs(l.t, err, storetest.ErrInjected, "%s %s", failed.Op, failed.Path)
	}
}

func newChecker(tbl *table.Table, o ownership.Options) *ownership.Checker {
	o.Catalog = cmp.Or[ownership.Catalog](o.Catalog, &fakeCatalog{})
	return ownership.NewChecker(o, func(context.Context) (*table.Table, error) { return tbl, nil })
}

func TestCheck_ClassifiesStoredVersions(t *testing.T) {
	t.Parallel()
	type list = []version
	v1 := committed(1, "a")
	v2 := committed(2, "a", v1)
	v3 := committed(3, "a", v2)
	v4 := committed(4, "a", v3)
	v5 := committed(5, "a", v4)

	// These were built on a version of the table, but its catalog entry never pointed to them.
	fork3, fork5, fork7 := committed(3, "b", v2).writtenAt(3), committed(5, "b", v4).writtenAt(5), committed(7, "b", v4).writtenAt(7)
	withoutRows := committed(5, "b", v4)
	withoutList := withoutRows.with(object{"current-snapshot-id": 5, "snapshots": []object{{"snapshot-id": 5, "timestamp-ms": v5.time().UnixMilli(), "manifests": []string{"m.avro"}}}})
	lostList := object{"current-snapshot-id": 5, "snapshots": []object{{"snapshot-id": 5, "timestamp-ms": v5.time().UnixMilli(), "manifest-list": "file:///missing/list.avro"}}}
	failed := committed(6, "b", fork3).with(lostList)

	copied, hadoop4 := v1.storedAs("copy/metadata/00001-a.metadata.json"), v4.storedAs("t/metadata/v4.metadata.json")
	foreign3 := committed(3, "c").with(otherUUID)
	withoutUUID := committed(1, "c").with(object{"table-uuid": nil})
	nested := v5.storedAs("t/metadata/new/00005-a.metadata.json").withPath(table.WriteMetadataPathKey, "t/metadata/new")
	const hint = "t/metadata/version-hint.text"

	for name, c := range map[string]struct {
		current version
		stored  list
		files   map[string]string
		commits bool // The step commits instead of deleting.
		allow   bool // allow_externally_managed

		obsolete, unresolved list // Obsolete files get deleted.
		stops                string
	}{
		"old versions": {current: v5, stored: list{v1, v2, v3, v4}, obsolete: list{v1, v2, v3}},
		"another entry forked before the metadata log begins": {
			current: v5, stored: list{v1, v2, v3, v4, fork3, committed(4, "b", fork3)}, stops: "is stale",
		},
		"another table has overwritten a logged file": {
			current: v5, stored: list{foreign3, committed(4, "a", foreign3).with(otherUUID)},
		},
		"another table has logged a file from before it had a UUID": {
			current: v5, stored: list{withoutUUID, committed(2, "c", withoutUUID).with(otherUUID)},
		},

		// A fork may be the current version of another entry, until a writer shows that it uses this one.
		"a fork before a later write":                       {current: committed(6, "a", v4).writtenAt(6), stored: list{v4, fork5}, obsolete: list{fork5}},
		"a fork long after the last write":                  {current: v5.writtenAt(5), stored: list{v4, fork7}, unresolved: list{fork7}},
		"a fork that has the last write too":                {current: v5.writtenAt(5), stored: list{v4, fork5}, unresolved: list{fork5}},
		"a fork without snapshots":                          {current: v5, stored: list{v4, withoutRows}, unresolved: list{withoutRows}},
		"a fork that has no manifest lists":                 {current: v5, stored: list{v4, withoutList}, unresolved: list{withoutList}},
		"a fork on which a commit then failed":              {current: v5, stored: list{fork3, failed}, obsolete: list{failed}, unresolved: list{fork3}},
		"a fork that has expired a write from a fast clock": {current: v4.writtenAt(5), stored: list{withoutRows}, unresolved: list{withoutRows}},

		// A commit would hide the newer version from the writer that made it.
		"a newer version without a metadata log": {current: v5, stored: list{committed(6, "b").writtenAt(6)}, commits: true, stops: "may be stale"},
		"a newer version in a nested metadata directory": {
			current: nested, stored: list{committed(6, "b", nested).storedAs("t/metadata/new/00006-b.metadata.json").writtenAt(6)}, commits: true, stops: "may be stale",
		},

		// Readers without a catalog open the version to which a hint leads.
		"a hint to an ancestor": {
			current: v5, stored: list{v1, v2, v3, v4}, files: map[string]string{hint: "00002-a.metadata.json"}, allow: true, obsolete: list{v1, v3},
		},
		"a hint to a version before a gap": {current: v5, stored: list{v1, v2}, files: map[string]string{hint: "00002-a"}, allow: true, obsolete: list{v1}},
		"a hint to a fork":                 {current: v5, stored: list{v4, fork5}, files: map[string]string{hint: "00005-b"}, allow: true, stops: "is stale"},
		"a hint in another directory": {
			current: nested, stored: list{v3, v4}, files: map[string]string{"t/metadata/new/version-hint.text": "00003-a"}, obsolete: list{v3},
		},
		"a hint that later versions have left behind": {
			current: committed(5, "a", hadoop4).storedAs("t/new/v5.metadata.json").writtenAt(5),
			stored:  list{hadoop4.writtenAt(4)}, files: map[string]string{hint: "4"}, stops: "old version v4",
		},
		"a hint, and a copy that has made an earlier version look newer": {
			current: committed(9, "a", committed(8, "a")).writtenAt(9), files: map[string]string{hint: "4"}, stops: "old version v4",
			stored: list{hadoop4.writtenAt(4), committed(6, "a").storedAs("t/metadata/v3.metadata.json").with(lostList)},
		},
		"a hint to the current version, which has lost its manifest list": {
			current: v5.with(lostList), files: map[string]string{hint: "00005-a"}, stops: "version-hint.text",
		},

		// The copy's snapshots use the files of the original.
		"a copy to which another engine has committed": {current: committed(2, "a", copied), stored: list{copied}, stops: "seems to be a copy"},
		"a table that has moved":                       {current: committed(2, "a", copied), stored: list{copied.locatedIn("copy")}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := newLake(t)
			l.store(append(c.stored, c.current)...)
			for file, content := range c.files {
				l.put(file, []byte(content))
			}
			tbl := l.table("ns.events", c.current)
			check := func() (ownership.Verdict, error) {
				return newChecker(tbl, ownership.Options{AllowExternallyManaged: c.allow}).Check(t.Context(), tbl, ownership.Request{Commits: c.commits, Deletes: !c.commits})
			}

			verdict, err := check()
			if c.stops != "" {
				require.ErrorIs(t, err, outcome.ErrSkipped)
				require.ErrorContains(t, err, c.stops)
			} else {
				require.NoError(t, err)
				var obsolete []string
				for _, o := range verdict.Obsolete {
					obsolete = append(obsolete, o.Path)
				}
				require.ElementsMatch(t, l.locations(c.obsolete), obsolete)
				require.ElementsMatch(t, l.locations(c.unresolved), verdict.UnresolvedFiles())
			}
			l.requireOutagesStop(func() error { _, err := check(); return err })
		})
	}
}

func (l *lake) locations(versions []version) (locations []string) {
	for _, v := range versions {
		locations = append(locations, l.root+v.file)
	}
	return locations
}

// Orphan removal would delete the files of a version that it has not examined.
func TestCheck_ExaminesEveryVersionForOrphanRemoval(t *testing.T) {
	t.Parallel()
	l, base := newLake(t), committed(1, "a")
	current := committed(2, "a", base)
	l.store(base, current)
	versions := l.store(committed(2, "b", base).writtenAt(2))
	for i := range 1000 {
		versions = append(versions, store.Object{Path: l.root + committed(3+i, "c").file, ModTime: time.Now()})
	}

	tbl := l.table("ns.events", current)
	verdict, err := newChecker(tbl, ownership.Options{}).Check(t.Context(), tbl, ownership.Request{Deletes: true, ListedRoots: []string{tbl.Location()}, Versions: versions})
	require.NoError(t, err)
	require.Equal(t, []string{versions[0].Path}, verdict.UnresolvedFiles())
}

func TestCheck_LooksForOtherFormatsAgainBeforeDeleting(t *testing.T) {
	t.Parallel()
	l := newLake(t)
	l.fault = func(c storetest.Call) error { // Without permission to list, only the marker file shows the format.
		if c.Op == storetest.List {
			return fs.ErrPermission
		}
		return nil
	}
	tbl := l.table("ns.events", committed(1, "a"))
	checker := newChecker(tbl, ownership.Options{})
	require.NoError(t, checker.CheckCommit(t.Context(), tbl))
	require.NoError(t, ownership.CheckManager(t.Context(), tbl, false))

	l.put("t/_delta_log/_last_checkpoint", nil)
	_, err := checker.Check(t.Context(), tbl, ownership.Request{Deletes: true})
	require.ErrorContains(t, err, "Delta Lake")
	require.ErrorContains(t, ownership.CheckManager(t.Context(), tbl, false), "Delta Lake")
}

func TestFindDiscardable_RejectsFilesInUse(t *testing.T) {
	t.Parallel()
	l, base := newLake(t), committed(1, "a")
	current, failed := committed(3, "a", base).writtenAt(3), committed(2, "b", base).writtenAt(2)
	copied := base.storedAs("copy/metadata/00001-a.metadata.json")
	l.store(base, current, failed, copied)
	discard := func(current, v version, cat *fakeCatalog) error {
		tbl := l.table("ns.events", current)
		_, err := newChecker(tbl, ownership.Options{Catalog: cat}).FindDiscardable(t.Context(), tbl, []string{l.root + v.file})
		return err
	}

	require.NoError(t, discard(current, failed, &fakeCatalog{}))
	require.ErrorIs(t, discard(current, current, &fakeCatalog{}), outcome.ErrUsage)
	require.ErrorIs(t, discard(current, base, &fakeCatalog{}), outcome.ErrUsage)
	onNessie := current.with(object{"properties": object{"nessie.commit.id": "2e1cfa82"}})
	require.ErrorIs(t, discard(onNessie, failed, &fakeCatalog{}), outcome.ErrUsage, "the file may be the head of another Nessie branch")
	require.ErrorContains(t, discard(current.storedAs("copy/metadata/00003-a.metadata.json"), failed, &fakeCatalog{}), "seems to be a copy")
	require.ErrorContains(t, discard(current, failed, &fakeCatalog{names: numbered("ns.a%d", 300), other: l.table("zz.alias", failed)}), "zz.alias")
	require.ErrorIs(t, discard(current, failed, &fakeCatalog{entryErr: storetest.ErrInjected}), storetest.ErrInjected)
	l.requireOutagesStop(func() error { return discard(current, failed, &fakeCatalog{}) })
}

// A logged file that is not recognized would be deleted, and so would a file that is mistaken for an ancestor.
func TestVersionKey(t *testing.T) {
	t.Parallel()
	key := ownership.VersionKey
	require.Equal(t, key("s3://b/t/metadata/00001-a.metadata.json"), key("metadata/00001-a.metadata.json"))
	require.Equal(t, key("s3://b/t/metadata/v1.metadata.json"), key("s3a://b/t/metadata/v1.metadata.json"))
	require.NotEqual(t, key("s3://b/t/metadata/v1.metadata.json"), key("s3://b/u/metadata/v1.metadata.json"))
}

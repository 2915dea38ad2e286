package ownership_test

import (
	"maps"
	"slices"
	"testing"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog/ownership"
	"compactor/internal/outcome"
	"compactor/internal/store"
	"compactor/internal/store/tablepath"
)

// otherUUID makes a version belong to another table.
var otherUUID = object{"table-uuid": "11111111-03fe-4693-9a96-a0705ddf69c1"}

// Orphan removal may trash the files of a predecessor, and those that a nested table has outside its own directories.
// Any table that may still write among this table's files must therefore stop it.
func TestFindOtherTables(t *testing.T) {
	t.Parallel()
	type list = []version
	other := func(hour int, log ...version) version { return committed(hour, "other", log...).with(otherUUID) }
	first, late := other(1).writtenAt(1), other(11).writtenAt(11)
	continued := other(11, first).writtenAt(11)
	inside := late.storedAs("t/sub/metadata/v1.metadata.json").locatedIn("t/sub")

	for name, c := range map[string]struct {
		own           version // By default, its history begins at hour 10.
		others        list
		isPredecessor bool
		isOwn         bool // The files are no other table's.
		nested        string
	}{
		"last written before this table began": {others: list{first, other(12, first).writtenAt(1)}, isPredecessor: true},
		"a failed attempt to create the table": {others: list{other(11)}, isPredecessor: true},
		"in a directory of its own":            {others: list{inside}, nested: "t/sub"},
		"new, with its data elsewhere":         {others: list{inside.writtenAt(0).withPath(table.WriteDataPathKey, "u")}, nested: "t/sub"},
		"new, in an extra location":            {others: list{other(11).storedAs("shared/t/metadata/v1.metadata.json").locatedIn("shared/t")}, nested: "shared/t"},
		"an old version without a UUID":        {others: list{committed(1, "a").with(object{"table-uuid": nil})}, isOwn: true},

		"written since this table began":            {others: list{first, continued}},
		"written since this table's first snapshot": {own: committed(20, "a").writtenAt(10), others: list{first, continued}},
		"a single version with rows":                {others: list{late}},
		"several versions without rows":             {others: list{other(11), other(12, other(11))}},
		"its last write has expired":                {others: list{first, continued, other(12, first, continued)}},
		"written through the older of two entries":  {others: list{first, continued, other(12, first).writtenAt(1)}},
		"compressed metadata":                       {others: list{late.storedAs("t/metadata/v1.gz.metadata.json")}},
		"metadata that cannot be decoded":           {others: list{first.with(object{"table-uuid": otherUUID["table-uuid"], "snapshots": "?"})}},
		"nested, but writes data to this table":     {others: list{inside.withPath(table.WriteDataPathKey, "t")}},
		"nested, but writes data around a root":     {others: list{inside.withPath(table.WriteDataPathKey, "shared")}},
		"shares only the metadata directory": {
			own: committed(10, "a").withPath(table.WriteMetadataPathKey, "shared/t"), others: list{first.storedAs("shared/t/v1.metadata.json").locatedIn("u")},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := newLake(t)
			if c.own.file == "" {
				c.own = committed(20, "a", committed(10, "a"))
			}
			tbl := l.table("ns.events", c.own)
			listing := ownership.Listing{
				Roots: []string{l.root + "t", l.root + "shared/t"}, Metadata: map[string][]store.Object{}, Reads: 1,
				Dropped: []string{"22222222-03fe-4693-9a96-a0705ddf69c1"}, // a third table
			}
			listing.Metadata[tablepath.Parent(l.root+c.others[0].file)] = l.store(c.others...)
			find := func() (ownership.OtherTables, error) {
				return newChecker(tbl, ownership.Options{}).FindOtherTables(t.Context(), l.files, tbl, listing)
			}

			switch found, err := find(); {
			case c.isPredecessor:
				require.NoError(t, err)
				require.Len(t, found.Predecessors, 1)
				require.False(t, found.Predecessors[0].IsDeclared)
			case c.isOwn:
				require.NoError(t, err)
				require.Empty(t, found.Predecessors)
			case c.nested != "":
				require.NoError(t, err)
				require.Equal(t, []string{l.root + c.nested}, slices.Collect(maps.Keys(found.Nested)))
			default:
				require.ErrorIs(t, err, outcome.ErrSkipped)
				require.ErrorContains(t, err, "shared location")
			}
			l.requireOutagesStop(func() error { _, err := find(); return err })
		})
	}
}

// Orphan removal spares a nested table of another format only if it recognizes one of its files.
func TestParseOtherFormatPath(t *testing.T) {
	t.Parallel()
	for file, want := range map[string][2]string{
		"s3://b/t/_delta_log/00000000000000000007.json": {"s3://b/t", "Delta Lake"},
		"s3://b/t/snapshot/LATEST":                      {"s3://b/t", "Paimon"},
		"s3://b/t/data/a.parquet":                       {},
	} {
		location, format := ownership.ParseOtherFormatPath(file)
		require.Equal(t, want, [2]string{location, format})
	}
}

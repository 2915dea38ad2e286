package ttl_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	icebergcatalog "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/outcome"
	"compactor/internal/step/ttl"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

// hiveTable has identity partitions that spell a time. Each row is a partition, and its ID is its position.
type hiveTable struct {
	*steptest.Fixture

	columns []string
	rows    int
}

// newHiveTable creates a table that is partitioned by the given columns of one type. It also has a timestamp ts.
func newHiveTable(t *testing.T, typ iceberg.Type, policyColumn string, columns ...string) *hiveTable {
	f := steptest.New(t, steptest.Options{})
	f.YAML = "tables: [{match: ns.events, ttl: {column: " + policyColumn + ", older_than: 30d}}]"
	fields := []iceberg.NestedField{{ID: 1, Name: "id", Type: iceberg.PrimitiveTypes.Int64}, {ID: 2, Name: "ts", Type: iceberg.PrimitiveTypes.TimestampTz}}
	var partitioning []iceberg.PartitionField
	for i, name := range columns {
		fields = append(fields, iceberg.NestedField{ID: 3 + i, Name: name, Type: typ})
		partitioning = append(partitioning, iceberg.PartitionField{SourceIDs: []int{3 + i}, FieldID: 1000 + i, Name: name, Transform: iceberg.IdentityTransform{}})
	}
	spec := iceberg.NewPartitionSpec(partitioning...)
	tabletest.Create(storetest.Context(t.Context(), f.Catalog.Store()), t, f.Catalog.Client(), f.Ident, iceberg.NewSchema(0, fields...), icebergcatalog.WithPartitionSpec(&spec))
	return &hiveTable{Fixture: f, columns: columns}
}

// add appends each partition in a commit, and so in a manifest, of its own. A partition of several columns is a []any.
func (h *hiveTable) add(partitions ...any) {
	for _, partition := range partitions {
		values, isTuple := partition.([]any)
		if !isTuple {
			values = []any{partition}
		}
		row := map[string]any{"id": h.rows}
		for i, value := range values {
			row[h.columns[i]] = value
		}
		encoded, err := json.Marshal([]any{row})
		require.NoError(h.T, err)
		tabletest.Append(h.T, h.Load(), string(encoded))
		h.rows++
	}
}

// atNoon is a step for which it is 2027-02-09 12:00 UTC. The cutoff of a local time is then the start of 2027-01-10.
func atNoon(step maintenance.Step) maintenance.Step {
	return steptest.Tuned(step, func(o *ttl.Options) { o.Now = func() time.Time { return time.Date(2027, 2, 9, 12, 0, 0, 0, time.UTC) } })
}

func (h *hiveTable) run() error {
	_, err := h.Run(atNoon(maintenance.CompactOptions{}))
	return err
}

func (h *hiveTable) requireAllRows() {
	h.T.Helper()
	require.Len(h.T, tabletest.Rows(h.T, h.Load()), h.rows)
}

var (
	asString = iceberg.PrimitiveTypes.String
	asInt    = iceberg.PrimitiveTypes.Int32
	asLong   = iceberg.PrimitiveTypes.Int64
)

func TestTTL_DropsSpelledPeriods(t *testing.T) {
	for _, c := range []struct {
		typ                   iceberg.Type
		old, cutoff, now      any
		never, other, dropped any
	}{
		{asString, "2027-01-09", "2027-01-10", "2027-02-09", "9999-12-31", "unknown", "2027-01-10"},
		{asString, "2027/01/09", "2027/01/10", "2027/02/09", "2100/12/31", "__HIVE_DEFAULT_PARTITION__", "2027-01-10"},
		{asString, "20270109", "20270110", "20270209", "99991231", "", "2027-01-10"},
		{asString, "2026-12", "2027-01", "2027-02", "9999-12", nil, "2027-01-01"},
		{asString, "2027-01-09-23", "2027-01-10-00", "2027-02-09-11", "9999-12-31-23", "n/a", "2027-01-10"},
		{asInt, 20270109, 20270110, 20270209, 99991231, -1, "2027-01-10"},
		{asLong, 19700101, 20270110, 20270209, 99991231, nil, "1970-01-02"},
	} {
		t.Run(fmt.Sprint(c.typ, c.old), func(t *testing.T) {
			h := newHiveTable(t, c.typ, "dt", "dt")
			h.add(c.old, c.cutoff, c.now, c.never, c.other)
			steps, err := h.Run(atNoon(maintenance.CompactOptions{}))
			require.NoError(t, err)
			require.Regexp(t, fmt.Sprintf("^dropped 1 partition .* with dt before %s$", c.dropped), steps["ttl"].Reason)
			requireAges(t, h.Load(), 1, 2, 3, 4)

			steps, err = h.Run(atNoon(maintenance.CompactOptions{}))
			require.NoError(t, err)
			require.Regexp(t, "^nothing to drop; the oldest partition is 2027-01-(10|01)$", steps["ttl"].Reason)
		})
	}
}

func TestTTL_DropsByRoles(t *testing.T) {
	t.Run("strings", func(t *testing.T) {
		h := newHiveTable(t, asString, "{year: y, month: m, day: d}", "d", "m", "y")
		h.add([]any{"9", "1", "2027"}, []any{"09", "01", "2027"}, []any{"31", "12", "2026"},
			[]any{"10", "1", "2027"}, []any{"9", "2", "2027"}, []any{"unknown", "1", "2020"}, []any{nil, "1", "2020"})
		require.NoError(t, h.run())
		requireAges(t, h.Load(), 3, 4, 5, 6)
	})
	t.Run("hours", func(t *testing.T) {
		h := newHiveTable(t, asInt, "{year: y, month: m, day: d, hour: h}", "y", "m", "d", "h")
		h.add([]any{2027, 1, 9, 23}, []any{2027, 1, 10, 0}, []any{2027, 2, 9, 0})
		require.NoError(t, h.run())
		requireAges(t, h.Load(), 1, 2)
	})
	t.Run("without the day, a partition ends with its month", func(t *testing.T) {
		h := newHiveTable(t, asInt, "{year: y, month: m}", "y", "m", "d")
		h.add([]any{2026, 12, 31}, []any{2027, 1, 1}, []any{2027, 2, 9})
		require.NoError(t, h.run())
		requireAges(t, h.Load(), 1, 2)
	})
}

func TestTTL_DropsNothingIfAValueIsNoPeriod(t *testing.T) {
	for name, c := range map[string]struct {
		typ      iceberg.Type
		old, bad any
	}{
		"customer number":  {asInt, 20010101, 30000417},
		"epoch seconds":    {asLong, 20010101, 1767225600},
		"epoch days":       {asInt, 20010101, 20462},
		"six digits":       {asInt, 20010101, 202701},
		"ten digits":       {asString, "20010101", "2027010913"},
		"American order":   {asString, "2001/01/01", "01/09/2027"},
		"day before month": {asString, "2001-01-01", "2026-25-12"},
		"Persian year":     {asString, "2001-01-01", "1405-10-19"},
		"Thai year":        {asString, "2001-01-01", "2570-01-09"},
		"other digits":     {asString, "2001-01-01", "۱۴۰۵-۱۰-۱۹"},
		"impossible day":   {asString, "2001-01-01", "2027-02-30"},
		"a suffix":         {asString, "2001-01-01", "2027-02-01_backup"},
		"no padding":       {asString, "2001-01-01", "2027-2-1"},
		"another form":     {asString, "2001-01-01", "2027/02/01"},
		"a month":          {asString, "2001-01-01", "2027-02"},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHiveTable(t, c.typ, "dt", "dt")
			h.add(c.old, c.bad)
			_, err := h.Apply(atNoon(maintenance.TTLOptions{}))
			require.ErrorIs(t, err, outcome.ErrUsage)
			require.ErrorContains(t, err, fmt.Sprintf("%q", fmt.Sprint(c.bad)))
			h.requireAllRows()
		})
	}

	for _, bad := range [][]any{{2026, 25, 12}, {2027, 2, 30}, {1405, 10, 19}, {27, 1, 9}, {2027, 0, 1}} {
		t.Run(fmt.Sprint(bad), func(t *testing.T) {
			h := newHiveTable(t, asInt, "{year: y, month: m, day: d}", "y", "m", "d")
			h.add([]any{2001, 1, 1}, []any{2027, 2, 9}, bad)
			require.ErrorContains(t, h.run(), fmt.Sprintf(`y/m/d has the value "%d/%d/%d"`, bad...))
			h.requireAllRows()
		})
	}
}

// The manifest list hides a value behind the lower bound of its manifest.
func TestTTL_ChecksTheValuesOfRecentManifests(t *testing.T) {
	h := newHiveTable(t, asInt, "dt", "dt")
	h.add(20010101)
	tabletest.Append(t, h.Load(), `[{"id": 1, "dt": 20270209}, {"id": 2, "dt": 30000417}]`)
	require.ErrorContains(t, h.run(), `"30000417"`)
	requireAges(t, h.Load(), 0, 1, 2)
}

func TestTTL_OtherValuesAreNotTheLastRows(t *testing.T) {
	h := newHiveTable(t, asString, "dt", "dt")
	h.add("2026-01-01", "unknown", "9999-12-31", "2098-01-01", nil)
	require.ErrorContains(t, h.run(), "never removes")
	h.requireAllRows()
}

func TestTTL_ColumnWithoutPeriodsIsLoud(t *testing.T) {
	h := newHiveTable(t, asString, "dt", "dt")
	h.add("unknown", nil)
	require.NoError(t, h.run())

	h.add("Jan 9, 2026")
	require.ErrorContains(t, h.run(), "no partition is a period")
	h.add("2027-02-09")
	require.NoError(t, h.run())
	h.requireAllRows()
}

func TestTTL_KeepsSpelledFileWithNewerBound(t *testing.T) {
	h := newHiveTable(t, asString, "dt", "dt")
	h.add("2027-02-09")
	withBounds := func(name, lower, upper string) iceberg.DataFile {
		b, err := iceberg.NewDataFileBuilder(h.Load().Spec(), iceberg.EntryContentData, h.Load().Location()+"/"+name, iceberg.ParquetFile,
			map[int]any{1000: "2026-01-01"}, nil, nil, 1, 100)
		require.NoError(t, err)
		return b.LowerBoundValues(map[int][]byte{3: []byte(lower)}).UpperBoundValues(map[int][]byte{3: []byte(upper)}).Build()
	}
	h.CommitUnchecked(nil, withBounds("misplaced", "2026-01-01", "2027-02-01"), withBounds("truncated", "20", "21"))

	rep, err := h.Apply(atNoon(maintenance.TTLOptions{}))
	require.NoError(t, err)
	require.Equal(t, 1, rep.TTL.Files)
	require.Equal(t, 1, rep.TTL.Contradicted)
}

func TestTTL_SuggestsThePartitionColumn(t *testing.T) {
	for columns, want := range map[string]string{
		"":      "it is not partitioned by time",
		"dt":    "set column: dt",
		"y m d": "column: {year: Y, month: M, day: D}",
	} {
		h := newHiveTable(t, asString, "ts", strings.Fields(columns)...)
		err := h.run()
		require.ErrorIs(t, err, outcome.ErrUsage)
		require.ErrorContains(t, err, want)
	}
}

func TestOverdue_SeparateColumnsGoByTheirBounds(t *testing.T) {
	for name, c := range map[string]struct {
		months    [2]string
		isOverdue bool
	}{
		"padded months":                {[2]string{"01", "03"}, true},
		"a late month behind an early": {[2]string{"12", "3"}, false},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHiveTable(t, asString, "{year: y, month: m}", "y", "m")
			evolve := func(change func(*table.UpdateSpec) *table.UpdateSpec) {
				tx := h.Load().NewTransaction()
				require.NoError(t, change(tx.UpdateSpec(true)).Commit())
				_, err := tx.Commit(t.Context())
				require.NoError(t, err)
			}
			evolve(func(u *table.UpdateSpec) *table.UpdateSpec { return u.RemoveField("m") })
			tabletest.Append(t, h.Load(), fmt.Sprintf(`[{"y": "2027", "m": %q}, {"y": "2027", "m": %q}]`, c.months[0], c.months[1]))
			evolve(func(u *table.UpdateSpec) *table.UpdateSpec { return u.AddIdentity("m") })

			inJuly := func(o *ttl.Options) { o.Now = func() time.Time { return time.Date(2027, 7, 1, 0, 0, 0, 0, time.UTC) } }
			rep, err := h.Apply(steptest.Tuned(maintenance.TTLOptions{}, inJuly))
			require.NoError(t, err)
			require.Equal(t, c.isOverdue, len(rep.Overdue) > 0)
		})
	}
}

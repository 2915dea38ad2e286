package check_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/check"
	"compactor/internal/testing/catalogtest"
	"compactor/internal/testing/checktest"
	"compactor/internal/testing/oracle"
	"compactor/internal/testing/testenv"
)

// A structure is a part of a table's metadata. edit passes it to change, and stores the result.
type structure struct {
	name, instance string
	edit           func(change func(checktest.Record))
}

// A mutation sets the value at a path of field names and list indexes.
type mutation struct {
	path  []any
	value any
}

func (m mutation) apply(r checktest.Record) {
	var parent any = r
	for i, step := range m.path {
		record, isRecord := parent.(checktest.Record)
		switch isLast := i == len(m.path)-1; {
		case isRecord && isLast:
			record[step.(string)] = m.value
		case isRecord:
			parent = record[step.(string)]
		case isLast:
			parent.([]any)[step.(int)] = m.value
		default:
			parent = parent.([]any)[step.(int)]
		}
	}
}

// field returns the name by which the reference lists the mutation.
func (m mutation) field() string {
	if m.path[0] == "data_file" {
		return m.path[1].(string)
	}
	return m.path[0].(string)
}

// mutationsOf returns changes of every field in v. Of a list, it changes the first and the last element.
func mutationsOf(v any, path []any, isJSON bool) (out []mutation) {
	var values []any
	switch v := v.(type) {
	case checktest.Record:
		for _, name := range slices.Sorted(maps.Keys(v)) {
			child := append(slices.Clone(path), name)
			out = append(out, mutationsOf(v[name], child, isJSON)...)
			if sample, isOptional := optionalAvroFields()[name]; v[name] != nil && (isJSON || isOptional) {
				out = append(out, mutation{child, nil})
			} else if v[name] == nil && sample != nil {
				out = append(out, mutation{child, sample})
			}
		}
	case []any:
		for i := range v {
			if i == 0 || i == len(v)-1 {
				out = append(out, mutationsOf(v[i], append(slices.Clone(path), i), isJSON)...)
			}
		}
		if len(v) > 0 {
			values = []any{v[1:]}
		}
	case json.Number:
		n, _ := v.Int64() // The tables have only integers.
		values = []any{n - 1, n + 1}
	case int32:
		values = []any{v - 1, v + 1}
	case int64:
		values = []any{v - 1, v + 1, v + 1000}
	case bool:
		values = []any{!v}
	case string:
		values = []any{v + "x"}
	case []byte:
		values = []any{append([]byte{v[0] - 1}, v[1:]...), append([]byte{v[0] + 1}, v[1:]...)}
	}
	for _, value := range values {
		out = append(out, mutation{path, value})
	}
	return out
}

// optionalAvroFields returns the fields that can be null, with a value for those that are.
func optionalAvroFields() checktest.Record {
	return checktest.Record{
		"partitions": nil, "contains_nan": nil, "lower_bound": nil, "upper_bound": nil, "p": nil, "column_sizes": nil, "value_counts": nil,
		"null_value_counts": nil, "nan_value_counts": nil, "lower_bounds": nil, "upper_bounds": nil, "snapshot_id": nil,
		"key_metadata": []byte{1}, "split_offsets": []any{int64(9)}, "equality_ids": []any{int32(1)}, "sort_order_id": int32(9),
		"first_row_id": int64(9), "referenced_data_file": "x", "content_offset": int64(9), "content_size_in_bytes": int64(9),
		"file_sequence_number": int64(9),
	}
}

func editJSON(t *testing.T, raw []byte, change func(checktest.Record)) []byte {
	var document checktest.Record
	decoder := json.NewDecoder(bytes.NewReader(raw))
	decoder.UseNumber()
	require.NoError(t, decoder.Decode(&document))
	change(document)
	raw, err := json.Marshal(document)
	require.NoError(t, err)
	return raw
}

// structuresOf returns the metadata file, and the structures of a data file and of each delete file.
func structuresOf(t *testing.T, tbl *table.Table, victim *checktest.Table) []structure {
	out := []structure{{"metadata", "", func(change func(checktest.Record)) {
		victim.Write(tbl.MetadataLocation(), editJSON(t, victim.Read(tbl.MetadataLocation()), change))
	}}}

	for _, f := range victim.Files(func(df iceberg.DataFile) bool { return !checktest.IsData(df) || df.LowerBoundValues()[1][0] == 10 }) {
		instance := fmt.Sprint(f.ContentType(), " ", f.FileFormat())
		out = append(out,
			structure{"list", instance, func(change func(checktest.Record)) { victim.EditListRecord(f.Manifest, change) }},
			structure{"entry", instance, func(change func(checktest.Record)) { victim.EditWholeEntry(f, change) }})
		if !table.IsDeletionVector(f.DataFile) {
			continue
		}

		out = append(out, structure{"puffin", instance, func(change func(checktest.Record)) {
			raw := victim.Read(f.FilePath())
			end := len(raw) - 12 // The length of the footer, flags and a magic number follow.
			start := end - int(binary.LittleEndian.Uint32(raw[end:]))
			footer := editJSON(t, raw[start:end], change)
			raw = slices.Concat(raw[:start], footer, binary.LittleEndian.AppendUint32(nil, uint32(len(footer))), raw[end+4:])
			victim.Write(f.FilePath(), raw)
			victim.EditEntry(f, func(r checktest.Record) { r["file_size_in_bytes"] = int64(len(raw)) })
		}})
	}
	return out
}

// listedDisagreements returns the rows of the reference's table that start with prefix.
func listedDisagreements(t *testing.T, prefix string) (rows string) {
	page, err := os.ReadFile("../../docs/reference/check.md")
	require.NoError(t, err)
	for line := range strings.Lines(string(page)) {
		if strings.HasPrefix(line, "| "+prefix+" |") {
			rows += line
		}
	}
	return rows
}

// disagreement returns "Missed" if Java fails or returns wrong rows and check reports no error, and "Stricter"
// if Java reads the table correctly and check reports an error that has no lossless repair.
func disagreement(t *testing.T, cat *catalog.Catalog, javaProblem string) (kind, detail string) {
	load := func(ctx context.Context) (*table.Table, error) {
		return cat.LoadTable(ctx, table.Identifier{"db", "t"})
	}
	var rep check.Report
	tbl, err := load(t.Context())
	if err == nil {
		rep, err = check.Table(t.Context(), tbl, check.Options{Reload: load, ReadData: 1})
	}

	isLossy := func(f check.Finding) bool {
		return f.Severity == check.Error && (!f.Repairable || f.Kind == check.Missing || f.Kind == check.Duplicate)
	}
	switch {
	case javaProblem != "" && err == nil && rep.Status != check.Broken:
		return "Missed", javaProblem
	case javaProblem == "" && err != nil:
		return "Stricter", err.Error()
	case javaProblem == "" && slices.ContainsFunc(rep.Findings, isLossy):
		return "Stricter", rep.Findings[0].Message
	}
	return "", ""
}

func TestTable_AgreesWithJava(t *testing.T) {
	java, seed := oracle.Start(t), rand.Uint64()
	t.Log("seed", seed)
	random := rand.New(rand.NewPCG(seed, 0))

	for _, version := range []int{2, 3} {
		dir := java.Create(t, version).Dir
		cat := catalogtest.Open(t, catalog.Options{Catalog: catalog.Settings{Type: "sql", Name: "test", URI: dir + "/catalog.db"}})
		tbl := catalogtest.Load(t, cat, table.Identifier{"db", "t"})
		victim := checktest.Open(t, tbl)

		want := map[string][]string{}
		javaProblem := func() string {
			for _, filter := range []string{"", "p=a", "p=b", "id=10", "id=11", "id=13", "id=21", "s=s12"} {
				rows, err := java.Read(t, tbl.MetadataLocation(), filter)
				if _, known := want[filter]; !known {
					want[filter] = rows
				}
				if err != nil || !slices.Equal(want[filter], rows) {
					return fmt.Sprintf("%d rows with filter %q: %.150v", len(rows), filter, err)
				}
			}
			return ""
		}
		require.Empty(t, javaProblem())

		for _, s := range structuresOf(t, tbl, victim) {
			var mutations []mutation
			s.edit(func(r checktest.Record) {
				mutations = mutationsOf(r, nil, s.name == "metadata" || s.name == "puffin")
				if s.name == "entry" { // The sequence number is inherited.
					mutations = append(mutations, mutation{[]any{"sequence_number"}, int64(0)}, mutation{[]any{"sequence_number"}, int64(9)})
				}
			})
			victim.Restore()

			for _, m := range mutations {
				if !testenv.FullSweeps && random.IntN(10) > 0 {
					continue
				}
				s.edit(m.apply)
				if kind, detail := disagreement(t, cat, javaProblem()); kind != "" {
					isListed := strings.Contains(listedDisagreements(t, kind), "`"+s.name+"."+m.field()+"`")
					assert.True(t, isListed, "%s: v%d %s %s %v = %.40s: %q", kind, version, s.name, s.instance, m.path, fmt.Sprint(m.value), detail)
				}
				victim.Restore()
			}
		}
	}
}

package compact_test

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/deletefile"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/outcome"
	"compactor/internal/testing/checktest"
	"compactor/internal/testing/oracle"
	"compactor/internal/testing/steptest"
	"compactor/pkg/maintenance"
)

// entryFields holds the fields that are set in manifest entries, by the kind of file. A map has an element for each
// column, such as "lower_bounds[1]". An empty map or list counts as unset.
type entryFields map[string]map[string]bool

func kindOfFile(df iceberg.DataFile) string {
	switch {
	case manifest.IsAnchor(df):
		return "anchor"
	case checktest.IsData(df):
		return "data file"
	case table.IsDeletionVector(df):
		return "deletion vector"
	case df.ContentType() == iceberg.EntryContentEqDeletes:
		return "equality deletes"
	case deletefile.Target(df) != "":
		return "deletes of one file"
	default:
		return "deletes of a partition"
	}
}

// fieldsOfNewFiles returns the fields of the table's live files that are not in seen, and adds their paths to seen.
// Files of the same kind must have the same fields.
func fieldsOfNewFiles(f *steptest.Fixture, seen map[string]bool) entryFields {
	out := entryFields{}
	tbl := f.Victim()
	for _, file := range tbl.Files(func(df iceberg.DataFile) bool { return !seen[df.FilePath()] }) {
		seen[file.FilePath()] = true
		fields := setFields(tbl.Entry(file))
		if others, isKnown := out[kindOfFile(file)]; isKnown {
			require.Equal(f.T, others, fields)
		}
		out[kindOfFile(file)] = fields
	}
	return out
}

func setFields(entry checktest.Record) map[string]bool {
	fields := map[string]bool{}
	for name, value := range entry {
		elements, isList := value.([]any)
		if !isList && value != nil {
			fields[name] = true
		}
		for _, element := range elements {
			if pair, isMap := element.(checktest.Record); isMap {
				fields[fmt.Sprintf("%s[%v]", name, pair["key"])] = true
			} else {
				fields[name] = true
			}
		}
	}
	return fields
}

// differences returns the fields that only ours has, with a plus sign, and those that only java has, with a minus sign.
func differences(ours, java map[string]bool) (out []string) {
	for field := range ours {
		if !java[field] {
			out = append(out, "+"+field)
		}
	}
	for field := range java {
		if !ours[field] {
			out = append(out, "-"+field)
		}
	}
	return out
}

// fieldsOfColumns returns the elements of the given maps for columns, in the form of differences.
func fieldsOfColumns(sign string, mapNames []string, columns ...int) (out []string) {
	for _, name := range mapNames {
		for _, id := range columns {
			out = append(out, fmt.Sprintf("%s%s[%d]", sign, name, id))
		}
	}
	return out
}

// Readers are tested with the manifests of Iceberg Java, so a field that is legal can still break them. Each known
// difference needs a reason.
func TestManifestEntries_HaveTheFieldsOfJava(t *testing.T) {
	bounds := []string{"lower_bounds", "upper_bounds"}
	metrics := append([]string{"column_sizes", "value_counts", "null_value_counts"}, bounds...)

	// An anchor is compared with an ordinary data file, because Java writes no file without rows. It has no row group to
	// start a split, and no value to be a bound.
	emptyFile := append(fieldsOfColumns("-", bounds, 1, 2, 3), "-split_offsets")
	known := map[string][]string{
		"anchor in version 2": emptyFile,
		"anchor in version 3": emptyFile,
		// Java's file comes from an append. A rewritten file also stores the row lineage columns, as the specification
		// requires, and has their metrics like those of any other column.
		"data file in version 3": fieldsOfColumns("+", metrics, iceberg.RowIDFieldID, iceberg.LastUpdatedSequenceNumberFieldID),
		// Java ignores these bounds when they differ. They spare each later plan from reading the file to learn whether it
		// names a data file of another partition.
		"deletes of a partition in version 2": fieldsOfColumns("+", bounds, deletefile.FilePathFieldID),
	}

	java := oracle.Start(t)
	for _, version := range []int{2, 3} {
		f := steptest.New(t, steptest.Options{})
		tbl := java.CreateIn(t, f.Dir, version)
		f.Ident = tbl.Name
		if version == 2 {
			java.DeleteInPartition(t, f.Dir, "a")
		}
		f.Settings["defaults.compact.delete_ratio_threshold"] = "1"
		seen := map[string]bool{}
		want := fieldsOfNewFiles(f, seen)
		want["anchor"] = want["data file"]

		// A rewrite needs an anchor only if there is a commit after the equality deletes.
		tbl.AppendJSON(`{"id":60,"p":"b","s":"s60"}`)
		fieldsOfNewFiles(f, seen)
		rows := java.Rows(t, tbl)

		compared := map[string]bool{}
		for _, step := range []maintenance.CompactOptions{
			{RewriteAll: true, Where: "id >= 50", RewriteDeletes: new(false)},
			{RewriteDeletes: new(true)},
			{RewriteAll: true},
		} {
			requireStatus(f, step, outcome.Done)
			for kind, fields := range fieldsOfNewFiles(f, seen) {
				compared[kind] = true
				name := fmt.Sprintf("%s in version %d", kind, version)
				assert.ElementsMatch(t, known[name], differences(fields, want[kind]), name)
			}
			require.Equal(t, rows, java.Rows(t, tbl))
		}

		delete(want, "equality deletes") // compactor writes none.
		assert.ElementsMatch(t, slices.Collect(maps.Keys(want)), slices.Collect(maps.Keys(compared)), "version %d", version)
	}
}

package check

import (
	"math"
	"slices"
	"strings"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/deletefile"
	"compactor/internal/parquet/audit"
	"compactor/internal/scalar"
)

// maxBoundBytes is the size of the longest bound that a finding holds.
const maxBoundBytes = 1 << 10

// fileColumns describes the columns that the table's data and delete files can have.
type fileColumns struct {
	schema  *iceberg.Schema
	mapping iceberg.NameMapping
	fields  map[int]iceberg.NestedField // outside lists and maps, with qualified names
}

func newFileColumns(tbl *table.Table) fileColumns {
	fields := append(tbl.Schema().Fields(),
		iceberg.NestedField{ID: deletefile.FilePathFieldID, Name: "file_path", Type: iceberg.PrimitiveTypes.String},
		iceberg.NestedField{ID: deletefile.PosFieldID, Name: "pos", Type: iceberg.PrimitiveTypes.Int64})

	c := fileColumns{schema: iceberg.NewSchema(0, fields...), mapping: tbl.Metadata().NameMapping(), fields: map[int]iceberg.NestedField{}}
	c.addFields("", fields)
	return c
}

func (c fileColumns) addFields(prefix string, fields []iceberg.NestedField) {
	for _, f := range fields {
		f.Name = prefix + f.Name
		c.fields[f.ID] = f
		if nested, ok := f.Type.(*iceberg.StructType); ok {
			c.addFields(f.Name+".", nested.FieldList)
		}
	}
}

// describeMismatches returns the findings about a file that was decoded.
func describeMismatches(subject Finding, df iceberg.DataFile, report audit.Report) (findings []Finding) {
	about := func(subjects ...audit.Subject) []audit.Mismatch {
		return slices.DeleteFunc(slices.Clone(report.Mismatches), func(m audit.Mismatch) bool { return !slices.Contains(subjects, m.Subject) })
	}

	if wrong := about(audit.Bounds, audit.Counts); len(wrong) > 0 {
		findings = append(findings, describeMetrics(subject, df, wrong))
	}
	if wrong := about(audit.Partition); len(wrong) > 0 {
		findings = append(findings, subject.problem(WrongPartition, "it has rows with another %s, so queries can return wrong results", wrong[0].Detail))
	}

	// Several writers record offsets that are merely imprecise.
	if wrong := about(audit.SplitOffsets); len(wrong) > 0 && wrong[0].HidesRows && subject.FileType == DataFile {
		findings = append(findings, subject.problem(WrongOffsets, "its split offsets omit a row group, so queries fail or miss rows").asRepairable())
	}
	wrong := slices.DeleteFunc(about(audit.SortOrder, audit.Index), func(m audit.Mismatch) bool { return !m.HidesRows })
	if len(wrong) > 0 {
		subject.hasWrongBounds = len(about(audit.Bounds)) > 0
		findings = append(findings, subject.problem(WrongIndex, "its rows contradict the %s, so queries can return wrong results", joinDetails(wrong)))
	}
	if wrong := about(audit.Format); len(wrong) > 0 {
		findings = append(findings, subject.problem(Unrewritable, "compaction skips it because of its invalid %s", joinDetails(wrong)).asWarning())
	}
	return findings
}

// describeMetrics returns an error if a query could skip the file although it has matching rows, and
// otherwise a warning.
func describeMetrics(subject Finding, df iceberg.DataFile, wrong []audit.Mismatch) Finding {
	subject = subject.asRepairable()
	subject.Metrics = map[int]ColumnMetrics{}
	hidesRows := false
	for _, m := range wrong {
		subject.Metrics[m.Column.Field.ID] = metricsOf(m.Column)
		hidesRows = hidesRows || m.HidesRows
		subject.maybeOverwritten = subject.maybeOverwritten || (m.Subject == audit.Bounds && suggestsOverwrite(m.Column, df))
	}

	switch {
	case subject.maybeOverwritten:
		return subject.problem(WrongMetrics, "it may have been overwritten, and its original rows lost: the manifest has entirely different %s", joinDetails(wrong))
	case hidesRows:
		return subject.problem(WrongMetrics, "the manifest has wrong %s, so queries can return wrong results", joinDetails(wrong))
	default:
		return subject.problem(WrongMetrics, "the manifest has wrong %s", joinDetails(wrong)).asWarning()
	}
}

func joinDetails(mismatches []audit.Mismatch) string {
	details := make([]string, len(mismatches))
	for i, m := range mismatches {
		details[i] = m.Detail
	}
	return strings.Join(details, " and ")
}

func metricsOf(c *audit.Column) ColumnMetrics {
	m := ColumnMetrics{Values: c.Values, Nulls: c.Nulls, NaNs: c.NaNs}
	lower, upper := c.Min, c.Max
	if lower == nil {
		return m
	}

	// Bounds at zero must admit both of its signs.
	if lower == float64(0) {
		lower = math.Copysign(0, -1)
	}
	if upper == float64(0) {
		upper = 0.0
	}
	m.Lower = scalar.EncodeBound(c.Field.Type, lower)
	m.Upper = scalar.EncodeBound(c.Field.Type, upper)
	if max(len(m.Lower), len(m.Upper)) > maxBoundBytes {
		m.Lower, m.Upper = nil, nil
	}
	return m
}

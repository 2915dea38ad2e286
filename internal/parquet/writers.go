package parquet

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
)

// minTrustedVersions maps a created_by prefix to the first version that writes correct bounds. Arrow C++
// compared decimals as signed bytes before 4.0 (PARQUET-1655), and compactor copied such bounds
// before 2.1. The minimum for parquet-go excludes an unrelated library that writes "parquet-go
// version latest".
var minTrustedVersions = map[string][2]int{
	compactorPrefix: {2, 1}, "parquet-cpp-arrow version ": {4, 0}, "parquet-go version ": {1, 0},
	"parquet-mr version ": {}, "parquet-rs version ": {}, "DuckDB version ": {}, trinoPrefix: {},
}

const (
	compactorPrefix = "compactor version "
	// trinoPrefix is the created_by prefix of Trino and Athena. Their writer computes bounds with
	// parquet-mr's comparators, in the type-defined order, but omits column_orders from the footer.
	trinoPrefix = "parquet-mr-trino version "
	// maxTrinoExactBytes is safely below the 1 KiB to which Trino truncates bounds. Some versions do
	// not mark truncated bounds as inexact.
	maxTrinoExactBytes = 512
)

// HasOrderedBounds reports whether the statistics of a leaf column are in the type-defined order.
// Without column_orders, that depends on the writer.
func (m *FileMetaData) HasOrderedBounds(leaf int, s *Statistics) bool {
	if len(m.ColumnOrders) > 0 {
		return leaf < len(m.ColumnOrders) && m.ColumnOrders[leaf] == TypeDefinedOrder
	}
	if s == nil || !strings.HasPrefix(m.CreatedBy, trinoPrefix) {
		return false
	}

	marksTruncation := s.MinExact != nil && s.MaxExact != nil
	return marksTruncation || max(len(s.Min), len(s.Max)) <= maxTrinoExactBytes
}

// HasTotalOrder reports whether the statistics of a leaf column are in TotalOrder, and have the NaN count which that order
// requires. Any writer of that order leaves NaNs out of the bounds of other values.
func (m *FileMetaData) HasTotalOrder(leaf int, desc ColumnDescriptor, s *Statistics) bool {
	return leaf < len(m.ColumnOrders) && m.ColumnOrders[leaf] == TotalOrder && desc.IsFloat() && s != nil && s.NaNCount != nil
}

// WritesTrustedBounds reports whether a writer is known to produce correct bounds for
// floating-point and byte array decimal columns. Such a writer compares decimals numerically, and
// either ignores NaN, omits the bounds or writes NaN as a bound. Other writers compare with NaN, so
// their bounds depend on the order of values. parquet.thrift (ColumnOrder) has addressed this only
// since format 2.6.
func WritesTrustedBounds(createdBy string) bool {
	for name, since := range minTrustedVersions {
		if version, found := strings.CutPrefix(createdBy, name); found {
			return isAtLeast(version, since)
		}
	}
	return false
}

// MayHideData reports whether a writer's files can hold values that their footers do not list. Before 2.2,
// compactor's server-side copies included dropped columns and deleted row groups.
func MayHideData(createdBy string) bool {
	version, found := strings.CutPrefix(createdBy, compactorPrefix)
	return found && !isAtLeast(version, [2]int{2, 2})
}

// WritesCrossPagePrefixes reports whether a writer encodes the first value of a page relative to
// the last value of the previous page, as parquet-mr did before 1.8 (PARQUET-246). Readers detect
// such files by created_by, which splicing would replace.
func WritesCrossPagePrefixes(createdBy string) bool {
	name, version, _ := strings.Cut(createdBy, " ")
	return name == "parquet-mr" && !isAtLeast(strings.TrimPrefix(version, "version "), [2]int{1, 8})
}

// isAtLeast compares the major and minor numbers of a version. An unparsable version counts as 0.0.
func isAtLeast(version string, minimum [2]int) bool {
	var numbers [2]int
	_, _ = fmt.Sscanf(version, "%d.%d", &numbers[0], &numbers[1])
	return slices.Compare(numbers[:], minimum[:]) >= 0
}

// LegacyArrowPrefix is the created_by prefix of Arrow C++ before 3.0. See MislabelsCompression.
const LegacyArrowPrefix = "parquet-cpp version "

// RuleMislabeledCompression applies to files for which MislabelsCompression is true.
const RuleMislabeledCompression Rule = "compressed pages marked as uncompressed"

// ErrMislabeledCompression means that a page is marked as uncompressed, but its compressed and
// uncompressed sizes differ.
var ErrMislabeledCompression = errors.New("compressed page is marked as uncompressed")

// maxPageHeaderBytes exceeds the size of any page header that Arrow C++ writes.
const maxPageHeaderBytes = 16 << 10

// MislabelsCompression reports whether the file's compressed v2 pages are marked as uncompressed, a
// bug in Arrow C++ before 3.0 (ARROW-10353). Readers detect such files by created_by, which
// splicing would replace. Only one page header is read, because that writer uses one page version
// per file.
func (m *FileMetaData) MislabelsCompression(src io.ReaderAt) (bool, error) {
	if !strings.HasPrefix(m.CreatedBy, LegacyArrowPrefix) {
		return false, nil
	}

	for i := range m.RowGroups {
		for _, c := range m.RowGroups[i].Columns {
			if c.Meta == nil || c.Meta.Codec == Uncompressed || c.Meta.NumValues == 0 {
				continue
			}

			head := make([]byte, maxPageHeaderBytes)
			n, err := src.ReadAt(head, c.Meta.DataPageOffset)
			if n == 0 {
				return false, fmt.Errorf("read page header: %w", err)
			}
			h, _, err := ReadPageHeader(head[:n])
			return err == nil && h.DataV2 != nil && h.DataV2.IsUncompressed(), err
		}
	}
	return false, nil
}

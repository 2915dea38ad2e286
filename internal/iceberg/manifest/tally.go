package manifest

import (
	"encoding/binary"
	"fmt"
	"math"
	"math/big"

	"github.com/apache/iceberg-go"
)

// Tally computes from a manifest's entries what the manifest list should record about it.
type Tally struct {
	Counts File // Only the file and row counts are set.

	summaries []summaryBuilder
}

// NewTally returns an empty Tally for m. It ignores partitions if the Reader reads only paths.
func (r Reader) NewTally(m iceberg.ManifestFile) *Tally {
	_, fields := r.partitioning(m)
	t := &Tally{summaries: make([]summaryBuilder, len(fields))}
	for i, f := range fields {
		t.summaries[i].field = f
	}
	return t
}

// Add counts an entry. It fails if a partition value has the wrong type.
func (t *Tally) Add(e iceberg.ManifestEntry) (err error) {
	t.Counts.count(entry{Status: int(e.Status()), File: dataFile{Count: e.DataFile().Count()}})
	if e.Status() == iceberg.EntryStatusDELETED || len(t.summaries) == 0 {
		return nil
	}

	values := e.DataFile().Partition()
	for i := range t.summaries {
		s := &t.summaries[i]
		v := values[s.field.id]
		if v != nil {
			if v, err = normalizeValueAs(s.field.typ, v); err != nil {
				return fmt.Errorf("partition field %q: %w", s.field.name, err)
			}
		}
		s.add(v)
	}
	return nil
}

// CheckSummaries returns an error unless the partition summaries of m cover all live entries.
// Summaries may be absent, or wider than necessary.
func (t *Tally) CheckSummaries(m iceberg.ManifestFile) error {
	recorded := m.Partitions()
	if recorded == nil || len(t.summaries) == 0 || t.Counts.AddedFiles+t.Counts.ExistingFiles == 0 {
		return nil
	}
	if len(recorded) != len(t.summaries) {
		return fmt.Errorf("the manifest list summarizes the wrong number of partition fields (%d, expected %d)", len(recorded), len(t.summaries))
	}

	for i, s := range t.summaries {
		if !s.isCoveredBy(recorded[i]) {
			return fmt.Errorf("the manifest list's summary of partition field %q excludes some of the files, so queries that filter on it miss rows", s.field.name)
		}
	}
	return nil
}

func (s *summaryBuilder) isCoveredBy(r iceberg.FieldSummary) bool {
	switch {
	case s.null && !r.ContainsNull, s.nan && r.ContainsNaN != nil && !*r.ContainsNaN:
		return false
	case s.low == nil:
		return true
	case r.LowerBound == nil || r.UpperBound == nil:
		return false
	default:
		return IsLowerBound(s.field.typ, *r.LowerBound, s.low) && IsUpperBound(s.field.typ, *r.UpperBound, s.high)
	}
}

// IsLowerBound reports whether a serialized lower bound admits a normalized value.
func IsLowerBound(typ iceberg.Type, bound []byte, v any) bool {
	order, valid := compareBound(typ, bound, v)
	return valid && order <= 0
}

// IsUpperBound reports whether a serialized upper bound admits a normalized value.
func IsUpperBound(typ iceberg.Type, bound []byte, v any) bool {
	order, valid := compareBound(typ, bound, v)
	return valid && order >= 0
}

// compareBound returns 0 wherever writers disagree: on the sign of zero, on NaN as a bound, and on
// UUIDs, which Iceberg Java compares as signed numbers.
func compareBound(typ iceberg.Type, bound []byte, v any) (order int, valid bool) {
	decoded := DecodeBound(typ, bound)
	if decoded == nil {
		return 0, false
	}
	f, isFloat := decoded.(float64)
	if decoded == v || isFloat && math.IsNaN(f) || typ == iceberg.PrimitiveTypes.UUID {
		return 0, true
	}
	return Compare(decoded, v), true
}

// DecodeBound returns the normalized value of a single-value serialization, or nil if it is invalid.
// Numbers may have four or eight bytes, because type promotion leaves existing bounds unchanged.
func DecodeBound(typ iceberg.Type, b []byte) any {
	switch typ.(type) {
	case iceberg.StringType, iceberg.BinaryType, iceberg.FixedType, iceberg.UUIDType:
		return string(b)
	case iceberg.BooleanType:
		if len(b) > 0 {
			return b[0] != 0
		}
	case iceberg.DecimalType:
		n := new(big.Int).SetBytes(b)
		if len(b) > 0 && int8(b[0]) < 0 {
			n.Sub(n, new(big.Int).Lsh(big.NewInt(1), uint(8*len(b))))
		}
		return n
	case iceberg.Float32Type, iceberg.Float64Type:
		switch len(b) {
		case 4:
			return float64(math.Float32frombits(binary.LittleEndian.Uint32(b)))
		case 8:
			return math.Float64frombits(binary.LittleEndian.Uint64(b))
		}
	default:
		switch len(b) {
		case 4:
			return int64(int32(binary.LittleEndian.Uint32(b)))
		case 8:
			return int64(binary.LittleEndian.Uint64(b))
		}
	}
	return nil
}

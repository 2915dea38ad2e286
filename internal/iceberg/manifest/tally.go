package manifest

import (
	"fmt"

	"github.com/apache/iceberg-go"

	"compactor/internal/scalar"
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
		return scalar.IsLowerBound(s.field.typ, *r.LowerBound, s.low) && scalar.IsUpperBound(s.field.typ, *r.UpperBound, s.high)
	}
}

package planner

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/apache/iceberg-go"

	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/iceberg/support"
)

// An equality delete applies to the data files with a lower sequence number. Two of them can therefore become one
// only if no data file's sequence number lies between theirs. Each merge of data files removes such boundaries,
// so the deletes follow the tiers of the data files.

// Limits of a merged equality delete file. The size is the default of write.delete.target-file-size-bytes.
const (
	maxMergedKeys  = 1 << 22
	maxMergedBytes = 64 << 20
)

// equalityRules tells which equality delete files can be merged with others at all.
type equalityRules struct {
	specs      manifest.Specs
	keyColumns map[int]bool // field IDs
	dataSpecs  map[int]bool // IDs of the specs that have data files
	snapshot   *snapshot.Snapshot
}

func newEqualityRules(sc *iceberg.Schema, specs manifest.Specs, s *snapshot.Snapshot) equalityRules {
	r := equalityRules{specs: specs, keyColumns: make(map[int]bool), dataSpecs: s.DataSpecs(), snapshot: s}

	// Readers must find the same keys in one file as in several. For example, Iceberg Java 1.11 applies only
	// the last fixed-length key of a file.
	for _, field := range sc.Fields() {
		switch field.Type.(type) {
		case iceberg.BooleanType, iceberg.Int32Type, iceberg.Int64Type, iceberg.DecimalType, iceberg.StringType, iceberg.UUIDType,
			iceberg.DateType, iceberg.TimeType, iceberg.TimestampType, iceberg.TimestampTzType:
			r.keyColumns[field.ID] = true
		}
	}
	return r
}

func (r equalityRules) canMerge(d *snapshot.Entry) bool {
	ids := d.File.EqualityFieldIDs()
	hasPlainKeys := len(ids) > 0 && !slices.ContainsFunc(ids, func(id int) bool { return !r.keyColumns[id] })
	isReadable := support.IsReadableFormat(d.File) && len(d.File.KeyMetadata()) == 0

	// A concurrent compaction can move rows from another spec into the partition, with a sequence number
	// between those of the deletes.
	knowsAllData := r.snapshot.HasAllDataFrom(d.Sequence) && (r.specs[d.Spec()].IsUnpartitioned() || len(r.dataSpecs) == 1 && r.dataSpecs[d.Spec()])
	return hasPlainKeys && isReadable && knowsAllData && r.specs.UnwritableReason(d.Spec()) == ""
}

// canMergeKeys also rules out a file that is listed more than once, because a commit removes all of its entries.
func (m *mergeSelector) canMergeKeys(d *snapshot.Entry) bool {
	return m.keys.canMerge(d) && len(m.deletes[d.Path()]) == 1
}

// dataInScopeOf returns the data files that an equality delete applies to if they are old enough.
func (m *mergeSelector) dataInScopeOf(d *snapshot.Entry) []*snapshot.Entry {
	if m.specs[d.Spec()].IsUnpartitioned() {
		return m.plan.Snapshot.Data
	}
	return m.data[d.Scope()]
}

// equalityMerges returns the merges of equality deletes, and the value of Merges.EqualityLeft.
func (m *mergeSelector) equalityMerges() (out []*PartitionDeletes, mostLeft ReadCost) {
	byScope := m.plan.Snapshot.Deletes.EqualityByScope()
	if len(byScope) == 0 {
		return nil, ReadCost{}
	}

	sequences := m.dataSequences()
	isRewritten := entriesOf(m.Rewritten)
	needed := m.plan.Snapshot.NeededEquality(func(e *snapshot.Entry) bool { return !isRewritten[e] })
	for _, scope := range slices.Sorted(maps.Keys(byScope)) {
		unmergeable := 0
		for _, d := range byScope[scope] {
			unmergeable += boolToInt(!m.canMergeKeys(d))
		}
		mostLeft.Files = max(mostLeft.Files, int64(unmergeable))

		bounds := sequences[scope]
		deletes := slices.DeleteFunc(oldestFirst(byScope[scope]), func(d *snapshot.Entry) bool { return !needed[d] && !m.plan.Snapshot.IsPartial() })
		var left ReadCost
		for _, d := range deletes {
			left.Add(d.File)
		}
		mostLeft.Keys = max(mostLeft.Keys, left.Keys)
		if len(deletes) == 0 || !m.isSelected(m.dataInScopeOf(deletes[0])) {
			continue
		}

		merges := m.selectEquality(deletes, bounds)
		if m.isWorthwhile(merges) {
			out = append(out, merges...)
		}
		mostLeft.Files = max(mostLeft.Files, left.Files-int64(countDeletes(merges)-len(merges)))
	}
	return out, mostLeft
}

// dataSequences returns the sorted sequence numbers of the data files after Rewritten, by the scopes of
// snapshot.DeleteIndex.EqualityByScope.
func (m *mergeSelector) dataSequences() map[string][]int64 {
	sequences := make(map[string][]int64)
	add := func(scope string, sequence int64) {
		sequences[scope], sequences[globalScope] = append(sequences[scope], sequence), append(sequences[globalScope], sequence)
	}
	for scope, data := range m.data {
		for _, e := range data {
			add(scope, e.Sequence)
		}
	}
	for _, g := range m.Rewritten {
		add(g.Files[0].Entry.Scope(), m.plan.SequenceNumber)
	}

	for _, list := range sequences {
		slices.Sort(list)
	}
	return sequences
}

// selectEquality returns the merges for the deletes of one scope, whose data files have the given sequence numbers.
func (m *mergeSelector) selectEquality(deletes []*snapshot.Entry, dataSequences []int64) (out []*PartitionDeletes) {
	var order []string
	alike := make(map[string][]*snapshot.Entry)
	for _, d := range deletes {
		if !m.canMergeKeys(d) {
			continue
		}
		olderFiles, _ := slices.BinarySearch(dataSequences, d.Sequence)
		key := fmt.Sprint(olderFiles, d.Scope(), d.File.EqualityFieldIDs())
		if alike[key] == nil {
			order = append(order, key)
		}
		alike[key] = append(alike[key], d)
	}

	for _, key := range order {
		for _, run := range m.packKeys(alike[key]) {
			if run = mergeableDeletes(run); len(run) > 1 {
				out = append(out, &PartitionDeletes{Spec: m.specs[run[0].Spec()].PartitionSpec, Deletes: run, Data: m.dataInScopeOf(run[0])})
			}
		}
	}
	return out
}

// packKeys divides deletes, smallest first, into runs that fit in one file and in half of the memory.
func (m *mergeSelector) packKeys(deletes []*snapshot.Entry) (runs [][]*snapshot.Entry) {
	maxKeys := int64(maxMergedKeys)
	if o := m.plan.Request.Options; o.Memory > 0 {
		maxKeys = min(maxKeys, (o.Memory-o.Reserved)/2/keyMemory)
	}
	slices.SortStableFunc(deletes, func(a, b *snapshot.Entry) int { return cmp.Compare(entrySize(a), entrySize(b)) })

	var keys, bytes int64
	for _, d := range deletes {
		if len(runs) == 0 || d.File.Count() > maxKeys-keys || entrySize(d) > maxMergedBytes-bytes {
			runs = append(runs, nil)
			keys = 0
			bytes = 0
		}
		runs[len(runs)-1] = append(runs[len(runs)-1], d)
		keys += d.File.Count()
		bytes += entrySize(d)
	}
	return runs
}

package planner

import (
	"errors"
	"fmt"
	"maps"
	"reflect"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/iceberg/sortorder"
)

// groupRecord is the first record of a Group that is encoded for another process. An entryRecord for each delete file
// follows, and then a fileRecord for each data file. Records refer to a delete file by its index.
type groupRecord struct {
	ID string
	// Partition is the display name of the group's partition. It is bytes because JSON would alter a string that is not
	// UTF-8.
	Partition      []byte
	Deletes, Files int // the numbers of entryRecords and fileRecords that follow
	// KeepsSpec means that the outputs stay in the previous partition spec of the inputs. Settles means that the group
	// is the final merge of a quiet partition.
	KeepsSpec, Settles bool `json:",omitempty"`
	// ObservedColumn is the field ID of the column of the observed order that the group follows, or nil if there is none.
	ObservedColumn *int `json:",omitempty"`
	// Equality holds lists of equality delete files, by index and oldest first. The equality deletes of each data file
	// are a suffix of one list. Repeating them for every file would take quadratic space, and snapshot.DeleteSet
	// relies on the shared lists.
	Equality [][]int `json:",omitempty"`
}

// entryRecord is the encoded form of a snapshot.Entry. It has only the fields that a rewrite uses.
//
// Package snapshot has a second encoding of entries, for its temporary file. An entryRecord is instead stored for the
// workers of a distributed compaction, and is hashed to identify their task. It is therefore self-contained,
// deterministic and validated.
type entryRecord struct {
	Content              iceberg.ManifestEntryContent
	Path                 string
	Format               iceberg.FileFormat
	Spec                 int
	Rows, Size, Sequence int64

	Partition    map[int]valueRecord `json:",omitempty"`
	SplitOffsets []int64             `json:",omitempty"`
	EqualityIDs  []int               `json:",omitempty"`
	SortOrder    *int                `json:",omitempty"`
	FirstRowID   *int64              `json:",omitempty"`
	// Referenced is the path of the only data file that a delete file applies to, if the entry names one.
	Referenced *string `json:",omitempty"`
	// Offset and Length locate a deletion vector in its Puffin file.
	Offset, Length *int64        `json:",omitempty"`
	NaNs           map[int]int64 `json:",omitzero"`
	// ExtraMetrics reports whether the file has metrics for more columns than the default limit allows.
	ExtraMetrics bool `json:",omitempty"`
}

// fileRecord is the encoded form of one data file of a group: its manifest entry, its deletes, and the reasons why it
// was selected.
//
// PositionBased has the indexes of its position deletes or of its deletion vector. Its equality deletes are the last
// EqualityCount elements of groupRecord.Equality[EqualityList].
type fileRecord struct {
	Entry     entryRecord
	LiveBytes int64

	PositionBased                          []int `json:",omitempty"`
	EqualityList, EqualityCount            int   `json:",omitempty"`
	Small, Large, TooManyDeletes, Overlaps bool  `json:",omitempty"`
	LongRowGroups                          bool  `json:",omitempty"`
}

// Encode serializes g for a worker of a distributed compaction. It calls emit with a series of records, from which
// DecodeGroup restores the group without reading manifests. The records are meant for encoding/json, and only for the
// same version of this package. Planning a snapshot again gives the same records.
func (g Group) Encode(emit func(record any) error) error {
	deletes := numberDeletes(g.Files)
	header := groupRecord{
		ID: g.ID, Partition: []byte(g.Partition), Deletes: len(deletes.entries), Files: len(g.Files),
		KeepsSpec: g.keepsSpec, Settles: g.settles, ObservedColumn: g.observedColumn(), Equality: deletes.lists,
	}
	if err := emit(header); err != nil {
		return err
	}

	for _, e := range deletes.entries {
		entry, err := encodeEntry(e)
		if err != nil {
			return err
		}
		if err := emit(entry); err != nil {
			return err
		}
	}

	for _, f := range g.Files {
		entry, err := encodeEntry(f.Entry)
		if err != nil {
			return err
		}
		m := g.markOf(f)
		record := fileRecord{
			Entry: entry, LiveBytes: m.liveBytes, PositionBased: deletes.indexes(f.Applied.PositionBased()),
			Small: m.small, Large: m.large, TooManyDeletes: m.tooManyDeletes, Overlaps: m.overlaps, LongRowGroups: m.longRowGroups,
		}
		if n := len(f.Applied.Equality); n > 0 {
			record.EqualityList = deletes.listIndex[&f.Applied.Equality[n-1]]
			record.EqualityCount = n
		}
		if err := emit(record); err != nil {
			return err
		}
	}
	return nil
}

// numberedDeletes assigns indexes to a group's delete files and to its shared lists of equality deletes, so that
// encoded data files can refer to them. Indexes are assigned in order of first use.
type numberedDeletes struct {
	entries   []*snapshot.Entry
	index     map[*snapshot.Entry]int
	lists     [][]int
	listIndex map[**snapshot.Entry]int // index in lists, by the address of the list's last element
}

func numberDeletes(files []snapshot.File) *numberedDeletes {
	d := &numberedDeletes{index: make(map[*snapshot.Entry]int), listIndex: make(map[**snapshot.Entry]int)}
	var equality snapshot.DeleteSet
	for _, f := range files {
		equality.Add(f.Applied.Equality)
	}

	for _, f := range files {
		d.indexes(f.Applied.PositionBased())
		if len(f.Applied.Equality) == 0 {
			continue
		}
		end := &f.Applied.Equality[len(f.Applied.Equality)-1]
		if _, known := d.listIndex[end]; !known {
			d.listIndex[end] = len(d.lists)
			d.lists = append(d.lists, d.indexes(equality.Longest(f.Applied.Equality)))
		}
	}
	return d
}

// indexes returns the index of each delete file in entries. A file that d has not seen gets the next free index.
func (d *numberedDeletes) indexes(entries []*snapshot.Entry) []int {
	out := make([]int, len(entries))
	for i, e := range entries {
		if _, known := d.index[e]; !known {
			d.index[e] = len(d.entries)
			d.entries = append(d.entries, e)
		}
		out[i] = d.index[e]
	}
	return out
}

func encodeEntry(e *snapshot.Entry) (entryRecord, error) {
	df := e.File
	partition, err := encodePartition(df.Partition())
	if err != nil {
		return entryRecord{}, fmt.Errorf("encode entry of %s: %w", e.Path(), err)
	}
	return entryRecord{
		Content: df.ContentType(), Path: e.Path(), Format: df.FileFormat(), Spec: e.Spec(),
		Rows: df.Count(), Size: df.FileSizeBytes(), Sequence: e.Sequence, Partition: partition,
		SplitOffsets: df.SplitOffsets(), EqualityIDs: df.EqualityFieldIDs(), SortOrder: df.SortOrderID(), FirstRowID: df.FirstRowID(),
		Referenced: df.ReferencedDataFile(), Offset: df.ContentOffset(), Length: df.ContentSizeInBytes(),
		NaNs: e.NaNs, ExtraMetrics: e.ExtraMetrics,
	}, nil
}

// DecodeGroup restores a group from the records of Group.Encode. Each call of next must decode one more record into its
// argument. tbl and o must be the table version and the options that the group was planned with.
//
// The group can be rewritten, but it belongs to no Plan. DecodeGroup reads nothing from storage, so it cannot tell
// whether the records agree with the table.
func DecodeGroup(tbl *table.Table, o Options, next func(record any) error) (Group, error) {
	o, err := o.withDefaults(tbl)
	if err != nil {
		return Group{}, err
	}
	sorting, reason := sortorder.Resolve(tbl, o.Order())
	if reason != "" {
		return Group{}, errors.New(reason)
	}

	var header groupRecord
	if err := next(&header); err != nil {
		return Group{}, err
	}
	if header.Files < 1 {
		return Group{}, errors.New("the group has no files")
	}

	if header.ObservedColumn != nil {
		sorting = sortorder.ByColumn(tbl.Schema(), *header.ObservedColumn)
	}

	d := groupDecoder{tbl: tbl, next: next, marks: make(map[string]mark)}

	// The delete files precede the data files, which refer to them by index.
	for i := range header.Deletes {
		var record entryRecord
		if err := d.next(&record); err != nil {
			return Group{}, fmt.Errorf("delete file %d of %d: %w", i+1, header.Deletes, err)
		}
		e, err := d.entry(record)
		if err != nil {
			return Group{}, fmt.Errorf("delete file %d of %d: %w", i+1, header.Deletes, err)
		}
		d.deletes = append(d.deletes, e)
	}

	for _, indexes := range header.Equality {
		list, err := d.deletesAt(indexes)
		if err != nil {
			return Group{}, err
		}
		d.equality = append(d.equality, list)
	}

	var files []snapshot.File // The count is not trusted with an allocation.
	for len(files) < header.Files {
		f, err := d.readFile()
		if err != nil {
			return Group{}, fmt.Errorf("data file %d of %d: %w", len(files)+1, header.Files, err)
		}
		files = append(files, f)
	}

	// The remaining fields follow from the files, which all have the same spec. WithFiles computes the totals.
	first := files[0].Entry
	spec := tbl.Spec()
	g := Group{
		ID: header.ID, SpecID: first.Spec(), Lineage: files[0].FirstRowID != nil, Sorting: sorting,
		keepsSpec: header.KeepsSpec, isObserved: header.ObservedColumn != nil, options: &o, marks: d.marks,
	}
	if header.Settles {
		g.settle()
	}
	g.oldSpec = first.Spec() != spec.ID() && !g.keepsSpec
	if !g.oldSpec {
		g.key = first.PartitionKey
		g.Partition = string(header.Partition)
	}
	g, _ = g.WithFiles(files)
	return g, nil
}

// groupDecoder restores the delete files and data files of an encoded Group for DecodeGroup, from the records that
// follow its groupRecord.
type groupDecoder struct {
	tbl      *table.Table
	next     func(record any) error
	deletes  []*snapshot.Entry
	equality [][]*snapshot.Entry
	marks    map[string]mark

	// previous is the entry that was decoded last, and partition has its decoded partition values. Consecutive entries
	// with equal partition values or NaN counts share one map, because separate maps would take most of their memory.
	previous  entryRecord
	partition map[int]any
}

// deletesAt returns the decoded delete files with the given indexes. It fails if an index is out of range.
func (d *groupDecoder) deletesAt(indexes []int) (out []*snapshot.Entry, err error) {
	for _, i := range indexes {
		if i < 0 || i >= len(d.deletes) {
			return nil, fmt.Errorf("there is no delete file with index %d", i)
		}
		out = append(out, d.deletes[i])
	}
	return out, nil
}

// readFile decodes the next record as a data file with its deletes. It stores the reasons why the file was selected in
// d.marks.
func (d *groupDecoder) readFile() (snapshot.File, error) {
	var r fileRecord
	if err := d.next(&r); err != nil {
		return snapshot.File{}, err
	}
	e, err := d.entry(r.Entry)
	if err != nil {
		return snapshot.File{}, err
	}
	positions, err := d.deletesAt(r.PositionBased)
	if err != nil {
		return snapshot.File{}, err
	}

	applied := snapshot.Applied{Positional: positions}
	if len(positions) == 1 && table.IsDeletionVector(positions[0].File) {
		applied = snapshot.Applied{Vector: positions[0]}
	}
	if i, n := r.EqualityList, r.EqualityCount; n > 0 {
		if i < 0 || i >= len(d.equality) || n > len(d.equality[i]) {
			return snapshot.File{}, fmt.Errorf("there are no %d equality deletes in list %d", n, i)
		}
		applied.Equality = d.equality[i][len(d.equality[i])-n:]
	}

	d.marks[e.Path()] = mark{
		liveBytes: r.LiveBytes, small: r.Small, large: r.Large, tooManyDeletes: r.TooManyDeletes, overlaps: r.Overlaps,
		longRowGroups: r.LongRowGroups,
	}
	return snapshot.File{Data: e.File, SequenceNumber: e.Sequence, FirstRowID: e.File.FirstRowID(), Entry: e, Applied: applied}, nil
}

// entry converts r to a manifest entry. It fails if the table lacks the partition spec of r, or if r is invalid.
func (d *groupDecoder) entry(r entryRecord) (e *snapshot.Entry, err error) {
	spec := d.tbl.Metadata().PartitionSpecByID(r.Spec)
	if spec == nil {
		return nil, fmt.Errorf("partition spec %d is not in the table metadata", r.Spec)
	}

	if d.partition == nil || !reflect.DeepEqual(r.Partition, d.previous.Partition) {
		if d.partition, err = decodePartition(r.Partition); err != nil {
			return nil, err
		}
	}
	if len(r.NaNs) > 0 && maps.Equal(r.NaNs, d.previous.NaNs) {
		r.NaNs = d.previous.NaNs
	}
	d.previous = r

	b, err := iceberg.NewDataFileBuilder(*spec, r.Content, r.Path, r.Format, nil, nil, nil, r.Rows, r.Size)
	if err != nil {
		return nil, fmt.Errorf("decode entry of %s: %w", r.Path, err)
	}
	b.SplitOffsets(r.SplitOffsets).EqualityFieldIDs(r.EqualityIDs)
	setOptional(b.SortOrderID, r.SortOrder)
	setOptional(b.FirstRowID, r.FirstRowID)
	setOptional(b.ReferencedDataFile, r.Referenced)
	setOptional(b.ContentOffset, r.Offset)
	setOptional(b.ContentSizeInBytes, r.Length)

	e = snapshot.NewEntry(d.tbl, manifest.WithoutStatistics(b.Build(), d.partition), r.Sequence)
	e.NaNs = r.NaNs
	e.ExtraMetrics = r.ExtraMetrics
	return e, nil
}

func setOptional[T any](set func(T) *iceberg.DataFileBuilder, value *T) {
	if value != nil {
		set(*value)
	}
}

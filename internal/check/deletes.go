package check

import (
	"context"
	"maps"
	"slices"
	"sync"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/zeebo/xxh3"

	"compactor/internal/iceberg/deletefile"
	"compactor/internal/iceberg/manifest"
)

// placement holds what decides whether position deletes reach their data file.
type placement struct {
	partition uint32 // hash of the spec and the values
	sequence  uint32
}

// reference states that a delete file or deletion vector has positions in a data file.
type reference struct {
	placement

	target   uint64 // hash of the data file's identity
	position int    // of the deletes among the live entries of their manifest
}

// TargetOf returns the only data file of position deletes according to their entry, or "".
func TargetOf(df iceberg.DataFile) string {
	if df.ContentType() != iceberg.EntryContentPosDeletes {
		return ""
	}
	if path := df.ReferencedDataFile(); path != nil {
		return *path
	}
	if lower := string(df.LowerBoundValues()[deletefile.FilePathFieldID]); lower == string(df.UpperBoundValues()[deletefile.FilePathFieldID]) {
		return lower
	}
	return ""
}

func (c *checker) addReference(m *manifestResult, e liveEntry, target string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.references = append(m.references, reference{c.placementOf(e.file, e.Sequence), xxh3.HashString(dataIdentity(target)), e.Position})
}

// readReferences compares the data files that a valid position delete file names with its entry. If the entry
// names none, it records them for findMisplacedDeletes.
func (c *checker) readReferences(ctx context.Context, m *manifestResult, e liveEntry) []Finding {
	if e.file.ContentType() != iceberg.EntryContentPosDeletes || e.file.FileFormat() != iceberg.ParquetFile || len(e.file.KeyMetadata()) > 0 {
		return nil
	}
	release, err := c.contents.chunks.reserve(ctx, min(2*e.file.FileSizeBytes(), c.contents.chunks.size))
	if err != nil {
		return []Finding{c.entrySubject(e).unchecked(err)}
	}
	defer release()

	paths := map[string]bool{}
	if err := deletefile.ReadPositions(ctx, c.files, e.File, func(path string, _ int64) { paths[path] = true }); err != nil {
		c.skip("the data files of position delete files that could not be read by field ID")
		return nil
	}
	for _, path := range slices.Sorted(maps.Keys(paths)) {
		switch recorded := TargetOf(e.file); {
		case recorded == "":
			c.addReference(m, e, path)
		case recorded != path && e.file.ReferencedDataFile() != nil:
			return []Finding{c.entrySubject(e).problem(InvalidEntry, "its entry has the referenced_data_file %s, but it deletes rows of %s", recorded, path)}
		}
	}
	return nil
}

// misplacedReferences returns, by manifest, the references whose placement differs from that of their data
// file, and the hashes of those data files. It leaves out a data file that is listed several times.
func (c *checker) misplacedReferences() (map[*manifestResult][]reference, map[uint64]bool) {
	entries := map[uint64][]placement{}
	for _, m := range c.manifests {
		for _, r := range m.references {
			entries[r.target] = nil
		}
	}
	if len(entries) == 0 {
		return nil, nil
	}
	for _, m := range c.manifests {
		for i, p := range m.placements {
			if others, isTarget := entries[m.identities[i]]; isTarget {
				entries[m.identities[i]] = append(others, p)
			}
		}
	}

	misplaced, targets := map[*manifestResult][]reference{}, map[uint64]bool{}
	for _, m := range c.manifests {
		for _, r := range m.references {
			data := entries[r.target]
			if len(data) == 1 && (data[0].partition != r.partition || data[0].sequence > r.sequence) && c.checkLimits() == nil {
				misplaced[m], targets[r.target] = append(misplaced[m], r), true
				c.findings.Add(1)
			}
		}
	}
	return misplaced, targets
}

// findMisplacedDeletes finds position deletes that readers do not apply to their live data file. Like
// findDuplicates, it uses hashes only to select the candidates.
func (c *checker) findMisplacedDeletes(ctx context.Context, list manifestList) (out []Finding) {
	misplaced, targets := c.misplacedReferences()
	if len(misplaced) == 0 {
		return nil
	}

	var mu sync.Mutex
	data, deletes := map[uint64]liveEntry{}, map[uint64][]liveEntry{}
	err := manifest.ForEach(ctx, slices.Collect(maps.Values(c.manifests)), func(ctx context.Context, _ int, m *manifestResult) error {
		if misplaced[m] == nil && !slices.ContainsFunc(m.identities, func(h uint64) bool { return targets[h] }) {
			return nil
		}
		for e := range c.entries(ctx, m) {
			mu.Lock()
			if h := xxh3.HashString(IdentityOf(e.file)); targets[h] {
				data[h] = e
			}
			for _, r := range misplaced[m] {
				if r.position == e.Position {
					deletes[r.target] = append(deletes[r.target], e)
				}
			}
			mu.Unlock()
		}
		return nil
	})
	if err != nil {
		return []Finding{list.subject.unchecked(err)}
	}

	for h, target := range data {
		for _, e := range deletes[h] {
			out = append(out, c.comparePlacement(ctx, e, target)...)
		}
	}
	return out
}

func (c *checker) comparePlacement(ctx context.Context, deletes, data liveEntry) (out []Finding) {
	spec, supported := c.specs[deletes.file.SpecID()]
	_, dataSupported := c.specs[data.file.SpecID()]
	subject, hasOneTarget := c.entrySubject(deletes), TargetOf(deletes.file) != ""

	if deletes.Sequence < data.Sequence {
		f := subject.problem(MisplacedDelete, "its sequence number %d is lower than %d, that of its data file %s, so ", deletes.Sequence, data.Sequence, data.File)
		if table.IsDeletionVector(deletes.file) {
			f.Message, f.Repairable, f.Actual = f.Message+"queries fail or return deleted rows", true, &data.Sequence
		} else { // That is correct if the data file was removed and added again.
			f.Message, f.Severity = f.Message+"it does not apply", Warning
		}
		out = append(out, f)
	}

	// No filter excludes an unpartitioned delete file, and readers match it by path.
	if !supported || !dataSupported || c.partitionOf(deletes.file) == c.partitionOf(data.file) || hasOneTarget && spec.IsUnpartitioned() {
		return out
	}

	// The data file's entry may be the wrong one. checkFiles has reported that if it read the file.
	if !c.contents.selects(newSizedFile(data.File, 0)) {
		if found := c.checkFile(ctx, data, true); slices.ContainsFunc(found, isWrongPartition) {
			return append(out, found...)
		}
	} else if slices.ContainsFunc(c.manifests[data.Manifest].findings, func(f Finding) bool { return f.File == data.File && isWrongPartition(f) }) {
		return out
	}

	f := subject.problem(MisplacedDelete, "it is in another partition than its data file %s, so queries fail or return deleted rows", data.File)
	if hasOneTarget && deletes.file.SpecID() == data.file.SpecID() {
		f.Repairable, f.PartitionValues = true, data.file.Partition()
	}
	return append(out, f)
}

func isWrongPartition(f Finding) bool { return f.Kind == WrongPartition }

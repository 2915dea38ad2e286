package check

import (
	"context"
	"slices"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/zeebo/xxh3"

	"compactor/internal/iceberg/deletefile"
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

func newReference(at placement, deletes liveEntry, target string) reference {
	return reference{at, xxh3.HashString(dataIdentity(target)), deletes.Position}
}

// readReferences compares the data files that a valid position delete file names with its entry. If the entry
// names none, it returns them for findMisplacedDeletes.
func readReferences(ctx context.Context, src *source, e liveEntry) (_ []Finding, references []reference) {
	if e.file.ContentType() != iceberg.EntryContentPosDeletes || e.file.FileFormat() != iceberg.ParquetFile || len(e.file.KeyMetadata()) > 0 {
		return nil, nil
	}
	release, err := src.contents.chunks.reserve(ctx, min(2*e.file.FileSizeBytes(), src.contents.chunks.size))
	if err != nil {
		return []Finding{src.info.entrySubject(e).unchecked(err)}, nil
	}
	defer release()

	paths, err := deletefile.ReadTargets(ctx, src.files, e.File)
	if err != nil {
		src.coverage.skip("the data files of position delete files that could not be read by field ID")
		return nil, nil
	}
	for _, path := range paths {
		switch recorded := deletefile.Target(e.file); {
		case recorded == "":
			references = append(references, newReference(newPlacement(src.info.partitionOf(e.file), e.Sequence), e, path))
		case recorded != path && e.file.ReferencedDataFile() != nil:
			return []Finding{src.info.entrySubject(e).problem(InvalidEntry, "its entry has the referenced_data_file %s, but it deletes rows of %s", recorded, path)}, nil
		}
	}
	return nil, references
}

// misplacedReferences returns, by manifest, the references whose placement differs from that of their data
// file, and the hashes of those data files. It leaves out a data file that is listed several times.
func misplacedReferences(manifests []*manifestResult, limits *coverage) (map[*manifestResult][]reference, map[uint64]bool) {
	entries := map[uint64][]placement{}
	for _, m := range manifests {
		for _, r := range m.references {
			entries[r.target] = nil
		}
	}
	if len(entries) == 0 {
		return nil, nil
	}
	for _, m := range manifests {
		for i, p := range m.placements {
			if others, isTarget := entries[m.identities[i]]; isTarget {
				entries[m.identities[i]] = append(others, p)
			}
		}
	}

	misplaced := map[*manifestResult][]reference{}
	targets := map[uint64]bool{}
	for _, m := range manifests {
		for _, r := range m.references {
			data := entries[r.target]
			if len(data) == 1 && (data[0].partition != r.partition || data[0].sequence > r.sequence) && limits.stopReason() == nil {
				misplaced[m] = append(misplaced[m], r)
				targets[r.target] = true
				limits.findings.Add(1)
			}
		}
	}
	return misplaced, targets
}

// findMisplacedDeletes finds position deletes that readers do not apply to their live data file. Like
// findDuplicates, it uses hashes only to select the candidates.
func findMisplacedDeletes(ctx context.Context, src *source, manifests []*manifestResult) []Finding {
	misplaced, targets := misplacedReferences(manifests, src.coverage)
	if len(misplaced) == 0 {
		return nil
	}

	data := map[uint64]liveEntry{}
	known := map[uint64][]Finding{}
	deletes := map[uint64][]liveEntry{}
	isInvolved := func(m *manifestResult) bool { return misplaced[m] != nil || m.listsAny(targets) }
	out := src.revisit(ctx, manifests, isInvolved, func(m *manifestResult, e liveEntry) {
		if h := xxh3.HashString(IdentityOf(e.file)); targets[h] {
			data[h] = e
			known[h] = m.findings
		}
		for _, r := range misplaced[m] {
			if r.position == e.Position {
				deletes[r.target] = append(deletes[r.target], e)
			}
		}
	})

	for h, target := range data {
		for _, e := range deletes[h] {
			out = append(out, comparePlacement(ctx, src, e, target, known[h])...)
		}
	}
	return out
}

// comparePlacement compares position deletes with their data file. known holds the findings of the data file's manifest.
func comparePlacement(ctx context.Context, src *source, deletes, data liveEntry, known []Finding) (out []Finding) {
	spec, supported := src.info.specs[deletes.file.SpecID()]
	_, dataSupported := src.info.specs[data.file.SpecID()]
	subject := src.info.entrySubject(deletes)
	hasOneTarget := deletefile.Target(deletes.file) != ""

	if deletes.Sequence < data.Sequence {
		f := subject.problem(MisplacedDelete, "its sequence number %d is lower than %d, that of its data file %s, so ", deletes.Sequence, data.Sequence, data.File)
		if table.IsDeletionVector(deletes.file) {
			f.Message += "queries fail or return deleted rows"
			f.Repairable = true
			f.Actual = &data.Sequence
		} else { // That is correct if the data file was removed and added again.
			f.Message += "it does not apply"
			f.Severity = Warning
		}
		out = append(out, f)
	}

	// No filter excludes an unpartitioned delete file, and readers match it by path.
	if !supported || !dataSupported || src.info.partitionOf(deletes.file) == src.info.partitionOf(data.file) || (hasOneTarget && spec.IsUnpartitioned()) {
		return out
	}

	// The data file's entry may be the wrong one. checkFiles has reported that if it read the file.
	if !src.contents.selects(newSizedFile(data.File, 0)) {
		if found := checkFile(ctx, src, data, true); slices.ContainsFunc(found, isWrongPartition) {
			return append(out, found...)
		}
	} else if slices.ContainsFunc(known, func(f Finding) bool { return f.File == data.File && isWrongPartition(f) }) {
		return out
	}

	f := subject.problem(MisplacedDelete, "it is in another partition than its data file %s, so queries fail or return deleted rows", data.File)
	if hasOneTarget && deletes.file.SpecID() == data.file.SpecID() {
		f.Repairable = true
		f.PartitionValues = data.file.Partition()
	}
	return append(out, f)
}

func isWrongPartition(f Finding) bool { return f.Kind == WrongPartition }

package check

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/apache/iceberg-go"
	"github.com/zeebo/xxh3"

	"compactor/internal/iceberg/deletefile"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/partition"
)

// manifestResult is what is known about a manifest regardless of the snapshot that lists it.
type manifestResult struct {
	iceberg.ManifestFile

	tally      *manifest.Tally // nil if the manifest could not be read
	size       int64           // 0 if unknown
	files      []sizedFile     // of live entries; released after checkFiles
	identities []uint64        // hashes of IdentityOf, for live entries
	placements []placement     // in the order of identities
	rowIDs     []idRange       // that live data files inherit
	detached   map[int64]bool  // the detached snapshots that added live entries
	suspects   map[uint64]bool // hashes of the paths of files that must be read

	mu         sync.Mutex
	findings   []Finding
	references []reference
}

func (m *manifestResult) add(findings []Finding, references ...reference) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.findings = append(m.findings, findings...)
	m.references = append(m.references, references...)
}

// listsAny reports whether the manifest has a live entry with one of the hashes of identities.
func (m *manifestResult) listsAny(identities map[uint64]bool) bool {
	return slices.ContainsFunc(m.identities, func(h uint64) bool { return identities[h] })
}

// scanManifests reads manifests while it lists the table's files. It returns how many it has read.
func scanManifests(ctx context.Context, src *source, fresh []*manifestResult, o Options) (int64, error) {
	expected := len(fresh)
	for _, m := range fresh {
		expected += max(0, int(m.AddedDataFiles())+int(m.ExistingDataFiles()))
	}
	var listing sync.WaitGroup
	if !o.metadataOnly {
		listing.Go(func() { src.sizes.list(ctx, expected) })
	}
	defer listing.Wait()

	var done, entries atomic.Int64
	err := manifest.ForEach(ctx, fresh, func(ctx context.Context, _ int, m *manifestResult) error {
		isSelected := o.skips == nil || !o.skips(m)
		if isSelected && src.coverage.stopReason() == nil {
			m.add(src.coverage.count(scanManifest(ctx, src, m)...))
			o.Progress("reading manifests", int(done.Add(1)), len(fresh))
		}
		if limit := o.Memory / memoryPerEntry; entries.Add(int64(len(m.files))) > limit {
			return fmt.Errorf("a snapshot has more than %d files; %w by 100MiB for each further million", limit, errMemory)
		}
		return nil
	})
	return done.Load(), err
}

// scanManifest fills in what the other checks need to know about m, and returns the findings about its entries.
func scanManifest(ctx context.Context, src *source, m *manifestResult) (findings []Finding) {
	reader, storage := src.readerFor(m)
	reader.Deleted = true
	reader.Bounds = m.ManifestContent() == iceberg.ManifestContentDeletes
	tally := reader.NewTally(m)
	partitions := partition.Keys{Spec: src.info.specs[m.PartitionSpecID()]}

	var files []sizedFile
	var identities []uint64
	var placements []placement
	var rowIDs []idRange
	m.suspects = map[uint64]bool{}
	m.detached = map[int64]bool{}
	for e, err := range reader.Entries(ctx, m.ManifestFile) {
		if err == nil {
			err = tally.Add(e)
		}
		if err != nil {
			f := src.failedRead(src.info.manifestSubject(m), storage, err)
			f.Repairable = f.Kind == Missing
			return append(findings, f)
		}

		if e.Status() == iceberg.EntryStatusDELETED {
			continue
		}

		live := newLiveEntry(m, e, len(files))
		df := live.file
		file := newSizedFile(live.File, live.file.FileSizeBytes())
		files = append(files, file)
		identities = append(identities, xxh3.HashString(IdentityOf(df)))
		at := newPlacement(partitions.Of(df), live.Sequence)
		placements = append(placements, at)
		if src.info.detached[live.snapshotID] {
			m.detached[live.snapshotID] = true
		}
		if src.info.tbl.Metadata().Version() >= 3 {
			rowIDs = appendRowIDs(rowIDs, df)
		}
		if err := validateEntry(src.info, m, live); err != nil {
			findings = append(findings, src.info.entrySubject(live).problem(InvalidEntry, "its entry %v, so queries fail or return wrong results", err))
		} else if target := deletefile.Target(df); target != "" {
			m.references = append(m.references, newReference(at, live, target))
		} else if hasSuspectOffsets(df) {
			m.suspects[file.path] = true
		}
	}

	m.tally = tally
	m.files = slices.Clone(files) // Without spare capacity.
	m.identities = slices.Clone(identities)
	m.placements = slices.Clone(placements)
	m.rowIDs = slices.Clone(rowIDs)
	return findings
}

// checkListRecord compares a manifest with its record in a manifest list.
func checkListRecord(t *tableInfo, m iceberg.ManifestFile, result *manifestResult) (out []Finding) {
	if result.size == 0 {
		return nil
	}
	subject := t.manifestSubject(m)
	recorded := manifest.NewFile(m)
	actual := result.tally.Counts
	if _, supported := t.specs[m.PartitionSpecID()]; !supported && t.tbl.Metadata().PartitionSpecByID(recorded.SpecID) == nil {
		return []Finding{subject.problem(Corrupt, "its partition spec %d is not in the table metadata", recorded.SpecID)}
	}

	// A manifest stays readable if it is cut between blocks, or if a status byte changes. Adjusting the
	// manifest list would then make the loss permanent.
	hasCounts := recorded.AddedFiles >= 0 && recorded.ExistingFiles >= 0
	lost := recorded.AddedFiles + recorded.ExistingFiles - actual.AddedFiles - actual.ExistingFiles
	switch {
	case result.size < recorded.Length && (lost > 0 || !hasCounts):
		return []Finding{subject.problem(Corrupt, "it is truncated to %d of %d bytes", result.size, recorded.Length)}
	case result.size > recorded.Length && hasCounts && lost > 0:
		return []Finding{subject.problem(Corrupt, "it was overwritten: it has %d bytes instead of %d, and lacks entries", result.size, recorded.Length)}
	case hasCounts && lost != 0 && lost == actual.DeletedFiles-recorded.DeletedFiles:
		return []Finding{subject.problem(Corrupt, "it and the manifest list disagree on which entries are deleted")}
	}

	subject = subject.asRepairable()
	if result.size != recorded.Length {
		out = append(out, subject.wrongSize(result.size, recorded.Length))
	}
	if err := result.tally.CheckSummaries(m); err != nil {
		out = append(out, subject.problem(WrongSummary, "%v", err))
	}
	if hasCounts {
		out = append(out, compareCounts(subject, recorded, actual)...)
	}
	return out
}

func compareCounts(subject Finding, recorded, actual manifest.File) []Finding {
	// Readers ignore the row counts of delete manifests, and DuckDB 1.4 records them incorrectly.
	isData := recorded.Content == int(iceberg.ManifestContentData)
	var wrong []string
	severity := Warning
	for _, count := range []struct {
		name             string
		recorded, actual int64
		matters          bool
	}{
		{"added_files_count", int64(recorded.AddedFiles), int64(actual.AddedFiles), true},
		{"existing_files_count", int64(recorded.ExistingFiles), int64(actual.ExistingFiles), true},
		{"deleted_files_count", int64(recorded.DeletedFiles), int64(actual.DeletedFiles), false},
		{"added_rows_count", recorded.AddedRows, actual.AddedRows, isData},
		{"existing_rows_count", recorded.ExistingRows, actual.ExistingRows, isData},
		{"deleted_rows_count", recorded.DeletedRows, actual.DeletedRows, false},
	} {
		if count.recorded < 0 || count.recorded == count.actual { // Counts are optional in format version 1.
			continue
		}
		wrong = append(wrong, fmt.Sprintf("%s %d instead of %d", count.name, count.recorded, count.actual))
		if count.matters {
			severity = Error
		}
	}
	if len(wrong) == 0 {
		return nil
	}

	// If the rows differ, the record count of an entry may be at fault instead.
	f := subject.problem(WrongCounts, "the manifest list records %s", strings.Join(wrong, ", "))
	f.Severity = severity
	f.needsData = isData && subject.Rows != nil && *subject.Rows != actual.AddedRows+actual.ExistingRows
	return []Finding{f}
}

package writer

import (
	"bytes"
	"slices"
	"strconv"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/avrofile"
	"compactor/internal/iceberg/history"
)

// This file has the tests for the marks of single programs.

const (
	// risingWaveWriterKey is a table property. Its value is risingWaveIndexWriter if a sink's index refers to rows by
	// file and position. Not every such table has the property.
	risingWaveWriterKey   = "risingwave.source-contract.writer"
	risingWaveIndexWriter = "pk-index"
	// risingWaveEpochKey is in the summary of every commit of a sink since RisingWave 3.2. Its value only grows.
	risingWaveEpochKey = "risingwave.commit.epoch"
	// risingWaveStagingBranch is the branch to which a copy-on-write sink commits.
	risingWaveStagingBranch = "ingestion"
)

func hasRisingWaveIndexProperty(meta table.Metadata) bool {
	return meta.Properties()[risingWaveWriterKey] == risingWaveIndexWriter
}

// isRisingWaveIndexCommit reports whether a RisingWave sink with enable_pk_index has committed s. Such a sink commits
// overwrites, and all other sinks commit appends.
//
// A copy-on-write sink, which never has an index, appends to its staging branch. Its compaction then publishes the rows
// to main in an overwrite, with an epoch that the staging branch has already reached.
func isRisingWaveIndexCommit(meta table.Metadata, s *table.Snapshot, _ ReadStart) (bool, error) {
	epoch, found := risingWaveEpoch(s)
	if !found || s.Summary.Operation != table.OpOverwrite {
		return false, nil
	}
	for staged := range history.Ancestry(meta, meta.SnapshotByName(risingWaveStagingBranch)) {
		if reached, found := risingWaveEpoch(staged); found {
			return reached < epoch || staged.Summary.Operation == table.OpOverwrite, nil
		}
	}
	return true, nil
}

// risingWaveEpoch returns the epoch that RisingWave has recorded in s. A copy by compactor does not count.
func risingWaveEpoch(s *table.Snapshot) (epoch uint64, found bool) {
	epoch, err := strconv.ParseUint(history.Summary(s).Properties[risingWaveEpochKey], 10, 64)
	return epoch, err == nil && !CopiesOf(s)(risingWaveEpochKey)
}

// paimonCommitKey is in the summary of the snapshots that recent releases of Paimon publish.
const paimonCommitKey = "paimon-commit-identity"

// isPaimonCommit reports whether Paimon has published s. In a REST catalog, the table's location is not Paimon's
// directory, so only the metadata shows Paimon. It drops and recreates the table if it finds another writer's snapshot.
//
// Releases without the summary key are recognized by two habits together: they number columns from 0, and use each
// snapshot's ID as its sequence number. The first column may have been dropped since.
func isPaimonCommit(meta table.Metadata, s *table.Snapshot, _ ReadStart) (bool, error) {
	if _, found := history.Summary(s).Properties[paimonCommitKey]; found {
		return true, nil
	}
	hasFieldZero := func(schema *iceberg.Schema) bool {
		_, found := schema.FindFieldByID(0)
		return found
	}
	return s.SequenceNumber > 0 && s.SnapshotID == s.SequenceNumber && slices.ContainsFunc(meta.Schemas(), hasFieldZero), nil
}

// aivenFileListBlob is the type of the statistics blob that lists the data files of a Kafka log segment.
const aivenFileListBlob = "aiven-tiered-storage-file-list"

func hasAivenFileList(meta table.Metadata) bool {
	for file := range meta.Statistics() {
		if slices.ContainsFunc(file.BlobMetadata, func(b table.BlobMetadata) bool { return b.Type == aivenFileListBlob }) {
			return true
		}
	}
	return false
}

// hasBufstreamKey reports whether the table's identifier fields are exactly those that Bufstream declares.
func hasBufstreamKey(meta table.Metadata) bool {
	schema := meta.CurrentSchema()
	var names []string
	for _, id := range schema.IdentifierFieldIDs {
		name, _ := schema.FindColumnName(id)
		names = append(names, name)
	}
	slices.Sort(names)
	return slices.Equal(names, []string{"kafka.offset", "kafka.partition"})
}

const (
	// pgLakeSchemaIndent starts the Avro schema of pg_lake's manifest lists, which is a string in its source code.
	pgLakeSchemaIndent = "  "
	// pgLakeHeaderLimit is a number of bytes that far exceeds the header of pg_lake's manifest lists.
	pgLakeHeaderLimit = 64 << 10
)

// isPgLakeCommit reports whether pg_lake has committed s. Its snapshot summaries have only the operation, as do those of
// some other writers, so the manifest list decides.
func isPgLakeCommit(_ table.Metadata, s *table.Snapshot, read ReadStart) (bool, error) {
	if s.Summary == nil || len(s.Summary.Properties) > 0 || s.ManifestList == "" {
		return false, nil
	}
	start, err := read(s.ManifestList, pgLakeHeaderLimit)
	if err != nil {
		return false, err
	}
	header, _, err := avrofile.PeekHeader(bytes.NewReader(start))
	if err != nil {
		return false, errUnreadable
	}
	return bytes.HasPrefix(header.Schema(), []byte(pgLakeSchemaIndent)), nil
}

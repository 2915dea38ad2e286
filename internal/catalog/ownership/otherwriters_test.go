package ownership_test

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/avrofile"
	"compactor/internal/catalog/ownership"
	"compactor/internal/iceberg/history"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

// setRisingWaveWriter imitates IcebergSourceContract in github.com/risingwavelabs/risingwave
// (src/connector/src/connector_common/iceberg/source_contract.rs), whose writer is "pk-index".
func setRisingWaveWriter(f *steptest.Fixture, writer string) {
	f.CommitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{
		"risingwave.source-contract.version": "1", "risingwave.source-contract.writer": writer, "risingwave.source-contract.key-field-ids": "[1]",
	}))
}

// addStatistics gives the oldest snapshot a statistics file with blobs of the given types. In
// github.com/Aiven-Open/tiered-storage-for-apache-kafka, IcebergRemoteStorageManager commits such a file with each log
// segment, and BlobTypes has the types.
func addStatistics(f *steptest.Fixture, types ...table.BlobType) {
	tbl := f.Load()
	s := tbl.Metadata().Snapshots()[0]
	file := table.StatisticsFile{SnapshotID: s.SnapshotID, StatisticsPath: tbl.Location() + "/metadata/segment.puffin", FileSizeInBytes: 4}
	for _, kind := range types {
		file.BlobMetadata = append(file.BlobMetadata, table.BlobMetadata{Type: kind, SnapshotID: s.SnapshotID, SequenceNumber: s.SequenceNumber, Fields: []int32{}})
	}
	require.NoError(f.T, os.WriteFile(strings.TrimPrefix(file.StatisticsPath, "file://"), []byte("PFA1"), 0o600))
	f.CommitUpdates(table.NewSetStatisticsUpdate(file))
}

// Field IDs of createWithKafkaColumns.
const (
	kafkaPartitionID = 3
	kafkaOffsetID    = 4
	kafkaTopicID     = 5
)

// createWithKafkaColumns creates a table of three files with a struct named kafka. According to the release notes of
// Bufstream 0.3.14, the identifier fields of its tables are kafka.partition and kafka.offset.
func createWithKafkaColumns(f *steptest.Fixture, identifierFields ...int) {
	schema := iceberg.NewSchemaWithIdentifiers(1, identifierFields,
		iceberg.NestedField{ID: 1, Name: "id", Type: iceberg.PrimitiveTypes.Int64},
		iceberg.NestedField{ID: 6, Name: "kafka", Required: true, Type: &iceberg.StructType{FieldList: []iceberg.NestedField{
			{ID: kafkaPartitionID, Name: "partition", Required: true, Type: iceberg.PrimitiveTypes.Int32},
			{ID: kafkaOffsetID, Name: "offset", Required: true, Type: iceberg.PrimitiveTypes.Int64},
			{ID: kafkaTopicID, Name: "topic", Required: true, Type: iceberg.PrimitiveTypes.String},
		}}})
	f.CreateTable(f.Ident)
	f.CommitUpdates(table.NewAddSchemaUpdate(schema), table.NewSetCurrentSchemaUpdate(-1))
	for _, offset := range []string{"1", "2", "3"} {
		tabletest.Append(f.T, f.Load(), `[{"id":1,"kafka":{"partition":0,"topic":"t","offset":`+offset+`}}]`)
	}
}

// stripSummaries leaves only the operation in each snapshot's summary, as metadata_operations.c and rest_catalog_ops.c
// do in github.com/Snowflake-Labs/pg_lake.
func stripSummaries(f *steptest.Fixture) {
	f.EditMetadata(func(meta map[string]any) {
		snapshots, _ := meta["snapshots"].([]any)
		for _, s := range snapshots {
			fields, _ := s.(map[string]any)
			fields["summary"] = map[string]string{"operation": "append"}
		}
	})
}

// indentListSchemas starts the schema of each manifest list with two spaces. pg_lake copies the string in its
// manifest_list_schema_v2.h into the header as it is (avro.patch).
func indentListSchemas(f *steptest.Fixture) {
	for _, s := range f.Load().Metadata().Snapshots() {
		path := strings.TrimPrefix(s.ManifestList, "file://")
		list, err := os.ReadFile(path)
		require.NoError(f.T, err)
		header, _, err := avrofile.PeekHeader(bytes.NewReader(list))
		require.NoError(f.T, err)
		list, err = header.ReplaceSchema(list, slices.Concat([]byte("  "), header.Schema()))
		require.NoError(f.T, err)
		require.NoError(f.T, os.WriteFile(path, list, 0o600))
	}
}

func createAsPgLake(f *steptest.Fixture) {
	f.CreateWithSnapshots(3)
	stripSummaries(f)
	indentListSchemas(f)
}

// createWithLatestWrite creates a table of three snapshots, and gives the last an operation and a summary key.
func createWithLatestWrite(f *steptest.Fixture, op table.Operation, key string) {
	f.CreateWithSnapshots(3)
	f.EditMetadata(func(meta map[string]any) {
		snapshots, _ := meta["snapshots"].([]any)
		latest, _ := snapshots[len(snapshots)-1].(map[string]any)
		summary, _ := latest["summary"].(map[string]any)
		summary["operation"] = op
		summary[key] = "7"
	})
}

func createAsPaimon(f *steptest.Fixture) {
	createWithLatestWrite(f, table.OpAppend, "paimon-commit-identity")
}

func createAsRisingWaveIndex(f *steptest.Fixture) {
	createWithLatestWrite(f, table.OpOverwrite, "risingwave.commit.epoch")
}

func TestOwnership_OtherWriters(t *testing.T) {
	t.Parallel()
	for writer, create := range map[string]func(*steptest.Fixture){
		"Aiven": func(f *steptest.Fixture) {
			f.CreateWithSnapshots(3)
			addStatistics(f, "aiven-tiered-storage-offset-index", "aiven-tiered-storage-file-list")
		},
		"Bufstream":         func(f *steptest.Fixture) { createWithKafkaColumns(f, kafkaPartitionID, kafkaOffsetID) },
		"pg_lake":           createAsPgLake,
		"Paimon":            createAsPaimon,
		"RisingWave, which": createAsRisingWaveIndex,
		"RisingWave": func(f *steptest.Fixture) {
			f.CreateWithSnapshots(3)
			setRisingWaveWriter(f, "pk-index")
		},
	} {
		t.Run(writer, func(t *testing.T) {
			t.Parallel()
			f := steptest.New(t, steptest.Options{})
			create(f)
			reason := "written by " + writer
			requireDeletesRejected(f, f, reason)
			requireCommitsRejected(f, f, reason)
			_, err := f.Tasks(maintenance.CompactOptions{MinInputFiles: 2})
			require.ErrorContains(t, err, reason)

			// A scheduled run succeeds and writes nothing, however many of the writer's files look like orphans.
			var unreferenced []string
			for i := range 200 {
				unreferenced = append(unreferenced, f.WriteOrphan(f.Load().Location(), fmt.Sprintf("data/%d.parquet", i), steptest.TenDays))
			}
			before := f.AllFiles()
			maps.Copy(f.Settings, map[string]string{
				"defaults.compact.min_input_files": "2", "defaults.expire.enabled": "true", "defaults.orphans.enabled": "true",
			})
			steps, err := f.Run(maintenance.CompactOptions{})
			require.NoError(t, err)
			for _, step := range []string{result.StepCompact, result.StepExpire, result.StepOrphans} {
				require.Equal(t, outcome.LimitationExternal, steps[step].Limitation, step)
			}
			require.Equal(t, before, f.AllFiles())

			for _, path := range unreferenced {
				require.NoError(t, os.Remove(strings.TrimPrefix(path, "file://")))
			}
			f.Settings["defaults.allow_externally_managed"] = "true"
			requireMaintained(f)
		})
	}
}

func TestOwnership_SimilarTablesAreMaintained(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*steptest.Fixture){
		"other statistics":          func(f *steptest.Fixture) { addStatistics(f, "apache-datasketches-theta-v1") },
		"another RisingWave writer": func(f *steptest.Fixture) { setRisingWaveWriter(f, "external") },
		"a RisingWave sink that appends": func(f *steptest.Fixture) {
			tabletest.AppendWithSummary(f.T, f.Load(), table.MainBranch, tabletest.SequentialRows(100, 1), iceberg.Properties{"risingwave.commit.epoch": "7"})
		},
		"a bare summary":     stripSummaries,
		"an indented schema": indentListSchemas,
		"a table that has left pg_lake": func(f *steptest.Fixture) {
			indentListSchemas(f)
			stripSummaries(f)
			tabletest.AppendFiles(f.T, f.Load(), 1, 2)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := steptest.New(t, steptest.Options{})
			f.CreateWithSnapshots(3)
			change(f)
			requireMaintained(f)
		})
	}

	for name, identifierFields := range map[string][]int{
		"Kafka columns":       nil,
		"a key of the offset": {kafkaOffsetID},
		"a key with a topic":  {kafkaTopicID, kafkaPartitionID, kafkaOffsetID},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := steptest.New(t, steptest.Options{})
			createWithKafkaColumns(f, identifierFields...)
			requireMaintained(f)
		})
	}
}

// pg_lake still reads the files that a compaction has replaced.
func TestOwnership_CompactionDoesNotHidePgLake(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	createAsPgLake(f)
	f.Settings["defaults.allow_externally_managed"] = "true"
	f.RewriteAll()

	delete(f.Settings, "defaults.allow_externally_managed")
	requireDeletesRejected(f, f, "pg_lake")
}

func TestOwnership_MarkOutlastsOurExpiration(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	createAsPaimon(f)
	f.Settings["defaults.allow_externally_managed"] = "true"
	f.RewriteAll()
	f.CommitUpdates(table.NewRemoveSnapshotsUpdate(history.IDs(f.Load().Metadata().Snapshots()[:3]), false))

	delete(f.Settings, "defaults.allow_externally_managed")
	require.ErrorContains(t, ownership.CheckManager(t.Context(), f.Load(), false), "written by Paimon")

	tabletest.AppendFiles(t, f.Load(), 1, 2)
	requireMaintained(f)
}

func TestCheckManager_UnusableManifestList(t *testing.T) {
	for name, corrupt := range map[string]func(path string) error{
		"missing": os.Remove,
		"corrupt": func(path string) error { return os.Truncate(path, 20) },
	} {
		t.Run(name, func(t *testing.T) {
			f := steptest.New(t, steptest.Options{})
			f.CreateWithSnapshots(2)
			stripSummaries(f)
			require.NoError(t, corrupt(strings.TrimPrefix(f.Load().CurrentSnapshot().ManifestList, "file://")))
			require.NoError(t, ownership.CheckManager(t.Context(), f.Load(), false), "a repair must be possible")

			f = steptest.New(t, steptest.Options{})
			createAsPgLake(f)
			require.NoError(t, corrupt(strings.TrimPrefix(f.Load().CurrentSnapshot().ManifestList, "file://")))
			require.ErrorContains(t, ownership.CheckManager(t.Context(), f.Load(), false), "pg_lake")
		})
	}
}

func TestCheckManager_ReadsManifestListOnlyAfterBareSummary(t *testing.T) {
	outage := errors.New("outage")
	var opens atomic.Int64
	f := steptest.New(t, steptest.Options{Wrap: storetest.New(func(c storetest.Call) storetest.Fault {
		if c.Op != storetest.Open || !avrofile.HasExtension(c.Path) {
			return storetest.Fault{}
		}
		opens.Add(1)
		return storetest.Fault{Err: outage}
	}).Wrap})
	check := func() error {
		tbl, err := f.Catalog.LoadTable(t.Context(), f.Ident)
		require.NoError(t, err)
		return ownership.CheckManager(t.Context(), tbl, false)
	}

	f.CreateWithSnapshots(2)
	require.NoError(t, check())
	require.Zero(t, opens.Load())

	stripSummaries(f)
	require.ErrorIs(t, check(), outage, "a failed read is no proof that the mark is absent")
}

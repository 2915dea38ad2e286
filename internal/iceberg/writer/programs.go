package writer

// Snapshot summary keys in which Iceberg's streaming sinks record their progress.
const (
	FlinkJobKey        = "flink.job-id"
	FlinkOperatorKey   = "flink.operator-id"
	FlinkCheckpointKey = "flink.max-committed-checkpoint-id"
	FlinkConverterKey  = "equality-convert-staging-snapshot" // The bookmark of Flink's ConvertEqualityDeletes task.
	ConnectOffsetsKey  = "kafka.connect.offsets."            // Followed by the control topic and the consumer group.
	SparkQueryKey      = "spark.sql.streaming.queryId"
	SparkEpochKey      = "spark.sql.streaming.epochId"
)

// Compactor is the engine name in compactor's own snapshots.
const Compactor = "compactor"

// program is what compactor knows about a program that writes Iceberg tables.
type program struct {
	// name is for messages.
	name string
	// engine is the program's name in reports, and its value of engine-name if it sets that key. Without an engine, the
	// program's keys do not identify the writer of a snapshot.
	engine string
	// keys are the summary keys that only this program writes. The first match applies.
	keys []keyRule

	Traits

	// marks and format identify the tables of a program that keeps its own list of files.
	marks  []markRule
	format *Format
}

// programs lists the known programs. If a summary has the keys of several, the first is its writer.
var programs = []program{
	{
		name: "compactor", engine: Compactor,
		Traits: Traits{ValidatesDeletes: true},
	},
	{
		name: "Flink", engine: "flink",
		keys:   []keyRule{{FlinkJobKey, SinkLabel}, {FlinkOperatorKey, SinkLabel}, {"flink.*", SinkBookmark}},
		Traits: Traits{ValidatesDeletes: true, MayReplay: true, UpsertsByPrimaryKey: true},
	},
	{
		name: "Kafka Connect", engine: "kafka-connect",
		keys: []keyRule{
			{"kafka.connect.commit-id", SinkLabel}, {"kafka.connect.task-id", SinkLabel},
			{"kafka.connect.valid-through-ts", SinkLabel}, {"kafka.connect.vtts", SinkLabel}, {"kafka.connect.*", SinkBookmark},
		},
		Traits: Traits{MayReplay: true},
	},
	{
		name: "Spark", engine: "spark",
		keys: []keyRule{
			{SparkQueryKey, SinkLabel}, {"spark.sql.streaming.*", SinkBookmark}, {"spark.app.id", Label},
			{"spark.merge-into.*", Label}, {"spark.insert.num-*", Label}, {"spark.update.num-*", Label}, {"spark.delete.num-*", Label},
		},
		Traits: Traits{ValidatesDeletes: true},
	},
	{
		name: "Trino", engine: "trino",
		keys:   []keyRule{{"trino_query_id", Label}, {"trino_user", Label}},
		Traits: Traits{ValidatesDeletes: true},
	},
	{name: "Presto", engine: "presto", keys: []keyRule{{"presto_query_id", Label}}},
	{name: "Dremio", engine: "dremio", keys: []keyRule{{"dremio-job-id", Label}}},
	{
		// A materialized view with REFRESH ... APPEND INCREMENTAL.
		name: "ClickHouse", engine: "clickhouse",
		keys: []keyRule{{"clickhouse.refresh-cursor", NewestBookmark}},
	},
	{
		// A table topic reads the key after a crash.
		name: "AutoMQ", engine: "automq",
		keys: []keyRule{{"automq.commit.id", NewestBookmark}},
	},
	{
		name: "Materialize", engine: "materialize",
		keys: []keyRule{{"mz-*", AnyBranchBookmark}},
	},
	{
		name: "Fluss", engine: "fluss",
		keys: []keyRule{{"fluss-*", Signature}},
	},
	{
		// Fluss recognizes its commits by this key, but the name is too general to identify it.
		name: "Fluss",
		keys: []keyRule{{"commit-user", Signature}},
	},
	{
		// Any writer may set these keys. One of them lets the catalog discard the snapshot in favor of a conflicting commit.
		name: "Polaris",
		keys: []keyRule{{"polaris.internal.*", Label}},
	},
	{
		name: "RisingWave", engine: "risingwave",
		keys: []keyRule{{risingWaveEpochKey, Unknown}},
		marks: []markRule{
			{evidence: "the property " + risingWaveWriterKey, inTable: hasRisingWaveIndexProperty},
			{evidence: "an overwrite with the summary key " + risingWaveEpochKey, inSnapshot: isRisingWaveIndexCommit},
		},
	},
	{
		name: "Paimon", engine: "paimon",
		keys:   []keyRule{{paimonCommitKey, Label}},
		marks:  []markRule{{evidence: "the latest write", inSnapshot: isPaimonCommit}},
		format: &Format{Markers: []string{"schema/schema-0", "snapshot/LATEST"}},
	},
	{
		name:  "Aiven's Kafka",
		marks: []markRule{{evidence: "the statistics blob " + aivenFileListBlob, inTable: hasAivenFileList}},
	},
	{
		name:  "Bufstream",
		marks: []markRule{{evidence: "the identifier fields kafka.partition and kafka.offset", inTable: hasBufstreamKey}},
	},
	{
		name:  "pg_lake",
		marks: []markRule{{evidence: "the snapshot summary and the manifest list", inSnapshot: isPgLakeCommit}},
	},
	{
		// Delta Lake may delete its first commit, but only after it has written a checkpoint.
		name:   "Delta Lake",
		format: &Format{LogDir: "_delta_log", Markers: []string{"_delta_log/00000000000000000000.json", "_delta_log/_last_checkpoint"}},
	},
	{
		name:   "Hudi",
		format: &Format{LogDir: ".hoodie", Markers: []string{".hoodie/hoodie.properties"}},
	},
}

package result

// Statistics describes the result of Statistics, or its plan in a dry run.
type Statistics struct {
	// ReusedFrom is an ancestor snapshot whose statistics were reused because all its rows are still
	// present. Files then counts only the files added after it.
	ReusedFrom *int64 `json:"source_snapshot,omitempty"`
	Path       string `json:"path,omitempty"`
	// Partitions counts the rows of the partition statistics that were written to PartitionPath.
	Partitions    int                `json:"partitions,omitempty"`
	PartitionPath string             `json:"partition_path,omitempty"`
	Columns       []StatisticsColumn `json:"columns"`
	Files         int                `json:"files_read"`
	ChunksDecoded int                `json:"column_chunks_decoded"` // for other chunks, only the dictionary was read

	Snapshot       int64          `json:"-"` // that was read
	AttachedTo     int64          `json:"-"` // the snapshot that has the column statistics
	Selected       int            `json:"-"` // number of columns
	Planned        StatisticsPlan `json:"-"`
	RejectedBy     string         `json:"-"` // the catalog or the object store, if it does not accept partition statistics
	RejectionError error          `json:"-"`
}

// StatisticsColumn is a column's estimated number of distinct values. Distinct is nil if a dry run would
// have to compute it.
type StatisticsColumn struct {
	Name     string `json:"name"`
	Distinct *int64 `json:"distinct_values"`
}

// StatisticsPlan is what a dry run of the statistics step would do.
type StatisticsPlan struct {
	Reuse           bool // the statistics of ReusedFrom, which has the same rows
	Read            bool // the columns of Files data files
	Files           int
	CountPartitions bool
}

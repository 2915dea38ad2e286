package result

// TableSize counts the live data files of the snapshot used for planning.
type TableSize struct {
	Files int   `json:"files"`
	Bytes int64 `json:"bytes"`
	Rows  int64 `json:"rows"`

	PrunedFiles int `json:"pruned_files,omitempty"` // further data files, in manifests that a condition ruled out
}

// Target is the target file size of a compaction.
type Target struct {
	Bytes   int64
	Setting string // the flag, table property or other setting that chose it; empty for the default
}

// Change counts the inputs and outputs of a rewrite.
type Change struct {
	FilesIn     int   `json:"files_in"`
	FilesOut    int   `json:"files_out"`
	BytesIn     int64 `json:"bytes_in"`
	BytesOut    int64 `json:"bytes_out"`
	RowsIn      int64 `json:"rows_in"`
	RowsDeleted int64 `json:"rows_deleted"`
	RowsOut     int64 `json:"rows_out"`
}

// Add adds the counts of o.
func (c *Change) Add(o Change) {
	c.FilesIn += o.FilesIn
	c.FilesOut += o.FilesOut
	c.BytesIn += o.BytesIn
	c.BytesOut += o.BytesOut
	c.RowsIn += o.RowsIn
	c.RowsDeleted += o.RowsDeleted
	c.RowsOut += o.RowsOut
}

// Healing counts lost deletes: position deletes that a writer committed after their data file had been replaced.
type Healing struct {
	Commits int   `json:"commits"` // of the writers whose deletes were lost
	Rows    int64 `json:"rows"`    // that survived those deletes, and that the compaction deletes
}

// Pages counts how the pages of a compaction's outputs were produced.
type Pages struct {
	// A page is copied verbatim (moved), copied with another compression level (recompressed), or built from decoded
	// rows (encoded).
	Moved        int64 `json:"moved"`
	Recompressed int64 `json:"recompressed"`
	Encoded      int64 `json:"encoded"`
	// ChunksConverted counts the column chunks whose pages could not be moved because of schema
	// evolution, default values or row lineage.
	ChunksConverted int64 `json:"chunks_converted"`
	// BytesMoved and BytesEncoded are the compressed sizes of verbatim and newly written pages.
	BytesMoved   int64 `json:"bytes_moved"`
	BytesEncoded int64 `json:"bytes_encoded"`
	// BytesCopied counts bytes transferred by server-side copy. NotCopied counts, by reason, the row
	// groups of large files that were not eligible. A reason that covers a file group counts once.
	BytesCopied int64          `json:"bytes_copied"`
	NotCopied   map[string]int `json:"not_copied,omitempty"`
}

// Plan is the plan of a dry run, with groups in execution order.
type Plan struct {
	SnapshotID      int64       `json:"snapshot"`
	EstimatedRounds int         `json:"estimated_rounds"`
	Total           GroupTotals `json:"total"`
	Groups          []GroupPlan `json:"groups"`                 // only the first groups if the table is planned in batches
	DeleteFiles     int         `json:"delete_files,omitempty"` // removed or replaced independently of the groups
	EqualityFiles   int         `json:"equality_delete_files_to_convert,omitempty"`
	Healing         Healing     `json:"lost_deletes_to_heal,omitzero"`
	Malformed       int         `json:"-"` // manifests to repair
	// FilesOpened counts the data and equality delete files whose footers were read, to find those that a real run
	// would skip. IsSampled is true if other inputs were not opened.
	FilesOpened int  `json:"files_opened"`
	IsSampled   bool `json:"sampled,omitempty"`
}

// commitBytes is the fixed cost of planning and committing a compaction, as the bytes that could be rewritten
// in the same time. Without it, a few tiny files would be the best work of all.
const commitBytes = 64 << 20

// Change returns the expected counts of files and bytes.
func (p *Plan) Change() Change {
	return Change{FilesIn: p.Total.Files, BytesIn: p.Total.Bytes, FilesOut: p.Total.Outputs, BytesOut: p.Total.OutputBytes}
}

// FilesSaved returns how many fewer data and delete files a full scan opens afterward, at least. It is negative
// if files are split.
func (p *Plan) FilesSaved() int {
	return p.Total.Files - p.Total.Outputs + p.DeleteFiles + p.EqualityFiles
}

// Benefit returns the files saved per MiB rewritten, by which tables are ranked. A group that applies
// deletes or sorts counts as one file at least. The benefit of a nil plan is 0.
func (p *Plan) Benefit() float64 {
	if p == nil {
		return 0
	}
	return float64(max(p.FilesSaved(), p.Total.Groups, p.Malformed)) * (1 << 20) / (float64(p.Total.Bytes) + commitBytes)
}

// GroupTotals sums up all planned groups.
type GroupTotals struct {
	Groups  int   `json:"groups"`
	Files   int   `json:"files"`
	Bytes   int64 `json:"bytes"`
	Outputs int   `json:"expected_outputs"`
	// Repartitions is true if any group does. Outputs is then only a lower bound.
	Repartitions bool `json:"repartitions,omitempty"`

	OutputBytes int64 `json:"expected_output_bytes"` // assumes that the outputs compress like the inputs
}

// GroupPlan is one planned group.
type GroupPlan struct {
	ID        string   `json:"id"`
	SpecID    int      `json:"spec_id"`
	Partition string   `json:"partition"`
	Files     []string `json:"files"`
	Bytes     int64    `json:"bytes"`
	Rows      int64    `json:"rows"`
	Outputs   int      `json:"expected_outputs"`
	Reason    string   `json:"reason"` // why the group was selected
	// Repartitions is true if the rows move to the current partition spec. Each partition that they belong to then gets
	// its own files, so Outputs is only a lower bound.
	Repartitions bool `json:"repartitions,omitempty"`
}

// Distribution describes the tasks of a distributed compaction.
type Distribution struct {
	MissingResults int    // groups that still need rewriting, but for which publishing got no result
	ShardRun       string // ID of a sharded run
	// ShardTasks and ShardFailures count the tasks of a shard that does not publish.
	ShardTasks, ShardFailures int
}

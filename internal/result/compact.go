package result

import "slices"

// TableSize counts the live data files of the snapshot used for planning.
type TableSize struct {
	Files int   `json:"files"`
	Bytes int64 `json:"bytes"`
	Rows  int64 `json:"rows"`

	PrunedFiles int `json:"pruned_files,omitempty"` // further data files, in manifests that a condition ruled out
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
	// RowCountVerified is true if data files were rewritten and every group passed the independent
	// row count check.
	RowCountVerified bool `json:"row_count_verified"`
}

// Add adds the counts of o.
func (c *Change) Add(o Change) {
	// A change without data files has no row count check, so it does not affect the result.
	if o.FilesIn > 0 {
		c.RowCountVerified = o.RowCountVerified && (c.FilesIn == 0 || c.RowCountVerified)
	}

	c.FilesIn += o.FilesIn
	c.FilesOut += o.FilesOut
	c.BytesIn += o.BytesIn
	c.BytesOut += o.BytesOut
	c.RowsIn += o.RowsIn
	c.RowsDeleted += o.RowsDeleted
	c.RowsOut += o.RowsOut
}

// EngineStats sums the work of the file groups that have the same engine and Reason.
type EngineStats struct {
	Engine string `json:"engine"`
	// Reason explains why the splice engine could not be used.
	Reason string `json:"reason,omitempty"`
	Groups int    `json:"groups"`
	Files  int    `json:"files"`
	Bytes  int64  `json:"bytes"`
	// The page counters classify the splice engine's output pages: copied verbatim (moved), copied
	// with another codec (recompressed), or built from decoded rows (encoded). They are zero for the
	// general engine.
	PagesMoved        int64 `json:"pages_moved"`
	PagesRecompressed int64 `json:"pages_recompressed"`
	PagesEncoded      int64 `json:"pages_encoded"`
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

// AddEngine adds more to the entry for its engine and reason.
func (s *Step) AddEngine(more EngineStats) {
	i := slices.IndexFunc(s.Engines, func(u EngineStats) bool { return u.Engine == more.Engine && u.Reason == more.Reason })
	if i < 0 {
		i = len(s.Engines)
		s.Engines = append(s.Engines, EngineStats{Engine: more.Engine, Reason: more.Reason})
	}

	u := &s.Engines[i]
	u.Groups += more.Groups
	u.Files += more.Files
	u.Bytes += more.Bytes
	u.PagesMoved += more.PagesMoved
	u.PagesRecompressed += more.PagesRecompressed
	u.PagesEncoded += more.PagesEncoded
	u.ChunksConverted += more.ChunksConverted
	u.BytesMoved += more.BytesMoved
	u.BytesEncoded += more.BytesEncoded
	u.BytesCopied += more.BytesCopied
	for reason, n := range more.NotCopied {
		if u.NotCopied == nil {
			u.NotCopied = make(map[string]int)
		}
		u.NotCopied[reason] += n
	}
}

// Plan is the plan of a dry run, with groups in execution order.
type Plan struct {
	SnapshotID      int64       `json:"snapshot"`
	EstimatedRounds int         `json:"estimated_rounds"`
	Total           GroupTotals `json:"total"`
	Groups          []GroupPlan `json:"groups"`                 // only the first groups if the table is planned in batches
	DeleteFiles     int         `json:"delete_files,omitempty"` // removed or replaced independently of the groups
	EqualityFiles   int         `json:"equality_delete_files_to_convert,omitempty"`
	Malformed       int         `json:"-"` // manifests to repair
}

// GroupTotals sums up all planned groups.
type GroupTotals struct {
	Groups  int   `json:"groups"`
	Files   int   `json:"files"`
	Bytes   int64 `json:"bytes"`
	Outputs int   `json:"expected_outputs"`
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
}

// Distribution describes the tasks of a distributed compaction.
type Distribution struct {
	MissingResults int    // groups that still need rewriting, but for which publishing got no result
	ShardRun       string // ID of a sharded run
	// ShardTasks and ShardFailures count the tasks of a shard that does not publish.
	ShardTasks, ShardFailures int
}

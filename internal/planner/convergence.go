package planner

import "github.com/apache/iceberg-go"

// ReplannedBytes returns how many bytes of the group's outputs the next plan would rewrite again because
// of their sizes. The outputs must belong to one partition.
func (g Group) ReplannedBytes(outputs []iceberg.DataFile) int64 {
	options := *g.options
	options.RewriteAll = false
	next := Group{options: &options}

	var candidates []File
	var oversized int64
	for _, df := range outputs {
		size := df.FileSizeBytes()
		f := File{Data: df, liveBytes: size, small: size < options.MinFileSize, large: options.isOversized(df)}
		if f.small || f.large {
			candidates = append(candidates, f)
		}

		// The limit on group size can put an oversized file into a group of its own.
		if _, worthwhile := next.WithFiles([]File{f}); worthwhile {
			oversized += size
		}
	}

	if all, worthwhile := next.WithFiles(candidates); worthwhile {
		return all.Bytes
	}
	return oversized
}

package manifest

import (
	"fmt"
	"maps"
	"strconv"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
)

// changeCounter counts added and removed files under the keys of a snapshot summary.
type changeCounter struct {
	sums       map[string]int64
	partitions map[string]bool
}

func (c *changeCounter) count(verb string, df iceberg.DataFile) {
	if c.sums == nil {
		c.sums = map[string]int64{}
		c.partitions = map[string]bool{}
	}

	df = Canonical(df)
	removed := verb == "removed"
	size := ContentSize(df)
	c.sums[verb+"-files-size"] += size
	c.partitions[fmt.Sprint(df.SpecID(), df.Partition())] = true

	switch df.ContentType() {
	case iceberg.EntryContentData:
		if removed {
			verb = "deleted" // The specification uses this word for data files.
		}
		c.sums[verb+"-data-files"]++
		c.sums[verb+"-records"] += df.Count()
	case iceberg.EntryContentEqDeletes:
		c.sums[verb+"-delete-files"]++
		c.sums[verb+"-equality-delete-files"]++
		c.sums[verb+"-equality-deletes"] += df.Count()
	default:
		c.sums[verb+"-delete-files"]++
		kind := "-position-delete-files"
		if table.IsDeletionVector(df) {
			kind = "-dvs"
		}
		c.sums[verb+kind]++
		c.sums[verb+"-position-deletes"] += df.Count()
	}
}

func (c *changeCounter) properties() iceberg.Properties {
	out := iceberg.Properties{}
	for key, n := range c.sums {
		out[key] = strconv.FormatInt(n, 10)
	}
	out["changed-partition-count"] = strconv.Itoa(len(c.partitions))
	return out
}

// Summarize returns the summary of a snapshot that adds and removes files.
func Summarize(added, removed []iceberg.DataFile) iceberg.Properties {
	var counter changeCounter
	for _, df := range added {
		counter.count("added", df)
	}
	for _, df := range removed {
		counter.count("removed", df)
	}
	return counter.properties()
}

// withTotals returns a copy of summary with updated values for the totals that the parent records.
func withTotals(parent *table.Snapshot, summary iceberg.Properties) iceberg.Properties {
	out := iceberg.Properties{}
	maps.Copy(out, summary)
	if parent.Summary == nil {
		return out
	}

	for total, removedKey := range map[string]string{
		"data-files": "deleted-data-files", "records": "deleted-records", "delete-files": "removed-delete-files",
		"files-size": "removed-files-size", "position-deletes": "removed-position-deletes", "equality-deletes": "removed-equality-deletes",
	} {
		if before, err := strconv.ParseInt(parent.Summary.Properties["total-"+total], 10, 64); err == nil && out["total-"+total] == "" {
			after := before + summary.GetInt64("added-"+total, 0) - summary.GetInt64(removedKey, 0)
			out["total-"+total] = strconv.FormatInt(max(0, after), 10)
		}
	}
	return out
}

// ContentSize returns the bytes that an entry accounts for: those of its file, or of its deletion vector,
// because a Puffin file has the vectors of many data files.
func ContentSize(df iceberg.DataFile) int64 {
	if size := df.ContentSizeInBytes(); size != nil {
		return *size
	}
	return df.FileSizeBytes()
}

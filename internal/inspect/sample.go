package inspect

import "github.com/apache/iceberg-go"

// overlapFileBytes is the share of the memory budget for each file whose overlap is measured.
const overlapFileBytes = 2 << 10

// overlapSample chooses the files whose overlap is measured. Depth is a property of a partition, so
// a table with too many files is sampled by whole partitions as far as possible.
type overlapSample struct {
	limit      int64           // files
	stride     int             // one in this many partitions is measured
	partitions map[string]bool // whether each partition is measured
	files      int64           // admitted so far
}

func newOverlapSample(manifests []iceberg.ManifestFile, memory int64) *overlapSample {
	var files int64
	for _, m := range manifests {
		if m.ManifestContent() == iceberg.ManifestContentData {
			files += max(0, int64(m.AddedDataFiles())+int64(m.ExistingDataFiles()))
		}
	}
	limit := max(1, memory/overlapFileBytes)
	return &overlapSample{limit: limit, stride: int(max(1, (files+limit-1)/limit)), partitions: map[string]bool{}}
}

// admit reports whether to measure the next file of a partition.
func (s *overlapSample) admit(partition string) bool {
	measured, known := s.partitions[partition]
	if !known && len(s.partitions) < maxPartitions {
		measured = len(s.partitions)%s.stride == 0
		s.partitions[partition] = measured
	}
	if !measured || s.files == s.limit {
		return false
	}
	s.files++
	return true
}

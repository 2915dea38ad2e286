package inspect

import (
	"strconv"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/assert"
)

func TestOverlapSample_FitsMemory(t *testing.T) {
	manifests := []iceberg.ManifestFile{iceberg.NewManifestFile(2, "m.avro", 1, 0, 1).AddedFiles(100).Build()}
	for _, c := range []struct {
		limit      int64
		partitions int
		want       map[int]int // files by partition
	}{{100, 2, map[int]int{0: 50, 1: 50}}, {50, 4, map[int]int{0: 25, 2: 25}}, {10, 1, map[int]int{0: 10}}} {
		sample, got := newOverlapSample(manifests, c.limit*overlapFileBytes), map[int]int{}
		for i := range 100 {
			if sample.admit(strconv.Itoa(i % c.partitions)) {
				got[i%c.partitions]++
			}
		}
		assert.Equal(t, c.want, got)
	}
}

package manifests

import (
	"fmt"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/manifest"
)

func TestManifestPlan_TakesEarlierOutputsLast(t *testing.T) {
	manifests := []iceberg.ManifestFile{iceberg.NewManifestFile(2, "output", 5<<20, 0, 1).Build()}
	for i := range 200 {
		manifests = append(manifests, iceberg.NewManifestFile(2, fmt.Sprint("input", i), 8<<10, 0, 1).Build())
	}
	all := plan{groups: []group{newGroup(0, iceberg.ManifestContentData, manifests, DefaultTargetSize)}}

	round, rest := all.take(50*mergeCost(manifests[1]), map[string]int64{"output": 1})
	require.Equal(t, manifest.Paths(manifests[1:51]), round.groups[0].Manifests)
	require.Contains(t, rest, "output")
}

package maintenance

import (
	"testing"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/outcome"
	"compactor/internal/testing/tabletest"
)

func TestDeleteAfterCommit_KeepsMetadataOfDuplicateRegistration(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	props := withProps(table.MetadataDeleteAfterCommitEnabledKey, "true", "write.metadata.previous-versions-max", "1")
	tbl := tabletest.AppendFiles(t, f.createTable(f.ident, props), 2, 2)
	f.registerMetadata(table.Identifier{"ns", "alias"}, tbl.MetadataLocation())
	tabletest.AppendFiles(t, tbl, 1, 2)
	before := f.allFiles()

	rep, err := f.compact(CompactOptions{Plan: smallPlanOptions()})
	require.NoError(t, err)
	require.Equal(t, outcome.Done, rep.Status)
	f.requireDeleted(before)
}

package gc_test

import (
	"testing"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/outcome"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

func TestDeleteAfterCommit_KeepsMetadataOfDuplicateRegistration(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	props := steptest.WithProps(table.MetadataDeleteAfterCommitEnabledKey, "true", "write.metadata.previous-versions-max", "1")
	tbl := tabletest.AppendFiles(t, f.CreateTable(f.Ident, props), 2, 2)
	f.RegisterMetadata(table.Identifier{"ns", "alias"}, tbl.MetadataLocation())
	tabletest.AppendFiles(t, tbl, 1, 2)
	before := f.AllFiles()

	rep, err := f.Apply(maintenance.CompactOptions{MinInputFiles: 2})
	require.NoError(t, err)
	require.Equal(t, outcome.Done, rep.Status)
	f.RequireDeleted(before)
}

func TestDeleteAfterCommit_FollowsTableProperties(t *testing.T) {
	const enabled = table.MetadataDeleteAfterCommitEnabledKey
	for name, c := range map[string]struct {
		props   []string
		deleted int
	}{
		"enabled":     {props: []string{enabled, "true"}, deleted: 1},
		"default":     {},
		"gc disabled": {props: []string{enabled, "true", table.GCEnabledKey, "false"}},
		"Nessie":      {props: []string{enabled, "true", "nessie.commit.id", "2e1cfa82"}},
	} {
		t.Run(name, func(t *testing.T) {
			f := steptest.New(t, steptest.Options{})
			tabletest.AppendFiles(t, f.CreateTable(f.Ident, steptest.WithProps(append(c.props, "write.metadata.previous-versions-max", "2")...)), 2, 2)
			before, logged := f.AllFiles(), f.LoggedVersions()

			rep, err := f.Apply(maintenance.CompactOptions{MinInputFiles: 2})
			require.NoError(t, err)
			require.Equal(t, outcome.Done, rep.Status)
			f.RequireDeleted(before, logged[:c.deleted]...)
		})
	}
}

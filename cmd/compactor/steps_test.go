package main

import (
	"net/http"
	"strings"
	"testing"

	"github.com/apache/iceberg-go/table"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

// No step commits if the object store is unusable. Otherwise, expiration would drop history without
// deleting any files.
func TestSteps_NoCommitOnStoreFailure(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	const policy = "defaults: {expire: {enabled: true, older_than: 0s}, orphans: {enabled: true}, compact: {min_input_files: 2}}\n"
	denied := testenv.Rule{Action: testenv.RespondWithoutForward(http.StatusForbidden, "<Error><Code>AccessDenied</Code></Error>")}
	unavailable := testenv.Rule{Action: testenv.RespondWithoutForward(http.StatusBadGateway, "")}
	unavailableForWrites := unavailable
	unavailableForWrites.Match = func(r *http.Request) bool { return r.Method != http.MethodGet }

	for _, c := range []struct {
		name, command string
		injectFault   func(f *fixture)
		steps         int // expected number of steps in the report
	}{
		{"expire, wrong credentials", "expire", func(f *fixture) { f.env["COMPACTOR_STORAGE_S3_SECRET_ACCESS_KEY"] = "wrong" }, 1},
		{"expire, access denied", "expire", func(f *fixture) { f.s3.Handle(denied) }, 1},
		{"expire, down", "expire", func(f *fixture) { f.s3.Handle(unavailable) }, 1},
		{"expire, tagged manifest list missing", "expire", func(f *fixture) { f.deleteTaggedFile(func(s table.Snapshot) string { return s.ManifestList }) }, 1},
		{"expire, tagged manifest missing", "expire", func(f *fixture) {
			require.Zero(f.t, f.compact().code)
			f.catalog.ResetRequests()
			f.deleteTaggedFile(func(s table.Snapshot) string {
				fio, err := f.load().FS(f.t.Context())
				require.NoError(f.t, err)
				manifests, err := s.Manifests(fio)
				require.NoError(f.t, err)
				return manifests[0].FilePath()
			})
		}, 1},
		{"run, access denied", "run", func(f *fixture) { f.s3.Handle(denied) }, 5},
		{"run, down", "run", func(f *fixture) { f.s3.Handle(unavailable) }, 1},
		{"run, down during the rewrite", "run", func(f *fixture) { f.s3.Handle(unavailableForWrites) }, 1},
	} {
		t.Run(strings.ReplaceAll(c.name, " ", "-"), func(t *testing.T) {
			t.Parallel()
			f := newFixture(t)
			f.writeConfig("advisory", policy)
			tabletest.AppendFiles(t, f.create(), 3, 5)
			c.injectFault(f)
			before := f.load()

			r := f.runOnTable(c.command)
			require.Equal(t, 1, r.code, r.stdout+r.stderr)
			require.Len(t, r.steps(t), c.steps, r.stdout)
			require.Zero(t, f.commitCount())
			require.Equal(t, before.MetadataLocation(), f.load().MetadataLocation())
			require.True(t, f.isClaimFree())
		})
	}
}

// deleteTaggedFile tags the first snapshot and deletes a file that it references.
func (f *fixture) deleteTaggedFile(file func(table.Snapshot) string) {
	f.t.Helper()
	first := f.load().Metadata().Snapshots()[0]
	f.commitUpdates(tagAt("first", first.SnapshotID, 1<<40))

	key := strings.TrimPrefix(file(first), "s3://"+f.lake.Bucket+"/")
	_, err := f.s3Client().DeleteObject(f.t.Context(), &s3.DeleteObjectInput{Bucket: &f.lake.Bucket, Key: &key})
	require.NoError(f.t, err)
}

// An invalid table property fails only the step that uses it.
func TestSteps_InvalidPropertyFailsOneStep(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.writeConfig("advisory", "defaults: {expire: {enabled: true}, compact: {min_input_files: 2}}\n")
	tabletest.AppendFiles(t, f.create(props("history.expire.min-snapshots-to-keep", "many")), 3, 5)

	r := f.runOnTable("run")
	require.Equal(t, 2, r.code, r.stderr)
	statuses := map[string]string{}
	for _, s := range r.steps(t) {
		statuses[s.Step] = s.Status
	}
	require.Equal(t, map[string]string{"compact": "done", "manifests": "nothing-to-do", "statistics": "nothing-to-do", "expire": "failed", "orphans": "nothing-to-do"}, statuses)
	require.Contains(t, r.stderr, "min-snapshots-to-keep")

	require.Equal(t, 0, f.runOnTable("compact").code)
	require.Equal(t, 2, f.runOnTable("expire").code)
	r = f.compactor("inspect", "--config", f.config, f.name())
	require.Equal(t, 0, r.code, r.stderr)
	require.Contains(t, r.stdout, `"many"`)

	setProps(t, f.load(), "history.expire.min-snapshots-to-keep", "0")
	require.Equal(t, 0, f.runOnTable("run").code, "Iceberg's own expiration treats 0 as 1")

	setProps(t, f.load(), "compactor.expire.enabled", "ja")
	f.writeConfig("advisory", "")
	r = f.runOnTable("run")
	require.Equal(t, 2, r.code, "an invalid enabled property is an error: %s", r.stdout)
	require.Contains(t, r.stderr, "compactor.expire.enabled")
}

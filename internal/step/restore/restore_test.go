package restore_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/outcome"
	"compactor/internal/testing/steptest"
	"compactor/pkg/maintenance"
)

func TestRestore_ListsAndRestoresRuns(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	location := f.CreateWithFiles(2).Location()
	first := f.WriteOrphan(location, "data/p=a%2Fb/x y.parquet", steptest.TenDays)
	run := f.TrashOrphans().Trash.Run
	second := f.WriteOrphan(location, "metadata/b.avro", steptest.TenDays)
	f.TrashOrphans()

	for _, o := range []maintenance.Step{maintenance.RestoreOptions{}, steptest.DryRun(maintenance.RestoreOptions{AllRuns: true}, true)} {
		rep, err := f.Apply(o)
		require.NoError(t, err)
		require.Len(t, rep.Restore.Runs, 2)
		require.ElementsMatch(t, []string{"file://" + first, "file://" + second}, rep.Restore.Files)
		require.NoFileExists(t, first)
	}

	_, err := f.Apply(maintenance.RestoreOptions{Run: run})
	require.NoError(t, err)
	requireContent(t, first, "stray")
	require.NoFileExists(t, second)
	require.Zero(t, f.TrashOrphans().Found, "a restored file is too recent to be an orphan")

	_, err = f.Apply(maintenance.RestoreOptions{Run: "unknown"})
	require.ErrorContains(t, err, "the trash has no run")
}

func TestRestore_NeverOverwrites(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	orphan := f.WriteOrphan(f.CreateWithFiles(2).Location(), "data/a.parquet", steptest.TenDays)
	f.TrashOrphans()
	require.NoError(t, os.WriteFile(orphan, []byte("newer"), 0o600))

	rep, err := f.Apply(maintenance.RestoreOptions{AllRuns: true})
	require.NoError(t, err)
	require.Equal(t, 1, rep.Restore.InPlace)
	requireContent(t, orphan, "newer")

	require.NoError(t, os.Truncate(orphan, 0))
	rep, err = f.Apply(maintenance.RestoreOptions{AllRuns: true})
	require.ErrorIs(t, err, outcome.ErrPartial, "a file of another size is not the one in the trash")
	require.Zero(t, rep.Restore.InPlace)
	requireContent(t, orphan, "")
}

func TestRestore_PrefersTheNewestCopy(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	location := strings.TrimPrefix(f.CreateWithFiles(2).Location(), "file://")
	for _, day := range []string{"01", "03", "02"} {
		trashed := f.WriteOrphan(location, "_compactor/trash/202601"+day+"T000000Z-a/table/data/a.parquet.trashed", 0)
		require.NoError(t, os.WriteFile(trashed, []byte(day), 0o600))
	}

	for _, dryRun := range []bool{true, false} {
		rep, err := f.Apply(steptest.DryRun(maintenance.RestoreOptions{AllRuns: true}, dryRun))
		require.NoError(t, err)
		require.Equal(t, 1, rep.Restore.Restored)
	}
	requireContent(t, location+"/data/a.parquet", "03")
}

func TestRestore_WritesOnlyInsideTheTable(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	location, outside := strings.TrimPrefix(f.CreateWithFiles(2).Location(), "file://"), t.TempDir()
	run := location + "/_compactor/trash/20260101T000000Z-attacker"
	secret := f.WriteOrphan(t.TempDir(), "secret", 0)

	f.WriteOrphan(run, "other/file%3A%2F%2F"+outside+"/a.trashed", 0)
	f.WriteOrphan(run, "table/link/b.trashed", 0)
	f.WriteOrphan(run, "table/_compactor/hint.json.trashed", 0)
	require.NoError(t, os.Symlink(outside, location+"/link"))
	require.NoError(t, os.Symlink(secret, run+"/table/secret.trashed"))
	escape, err := filepath.Rel(location, outside+"/c")
	require.NoError(t, err)
	record := `[{"path": "` + location + "/" + escape + `", "version_id": "1"}]`
	require.NoError(t, os.WriteFile(f.WriteOrphan(run, "versions/a.json", 0), []byte(record), 0o600))
	f.WriteOrphan(run, "versions/corrupt.json", 0)
	before := f.AllFiles()

	for _, dryRun := range []bool{true, false} {
		rep, err := f.Apply(steptest.DryRun(maintenance.RestoreOptions{AllRuns: true}, dryRun))
		require.ErrorIs(t, err, outcome.ErrPartial)
		require.Equal(t, 6, rep.Restore.Failed)
	}
	require.Equal(t, before, f.AllFiles())
	written, err := os.ReadDir(outside)
	require.NoError(t, err)
	require.Empty(t, written)

	// The operator can declare a directory as the table's.
	_, err = f.Apply(maintenance.RestoreOptions{AllRuns: true, Locations: []string{outside}})
	require.ErrorIs(t, err, outcome.ErrPartial)
	requireContent(t, outside+"/a", "stray")
}

func requireContent(t *testing.T, path, want string) {
	t.Helper()
	got, err := os.ReadFile(path)
	require.NoError(t, err)
	require.Equal(t, want, string(got))
}

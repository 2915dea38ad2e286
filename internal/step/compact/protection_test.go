package compact_test

import (
	"io/fs"
	"net/http"
	"os"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/outcome"
	"compactor/internal/store"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
	"compactor/pkg/maintenance"
)

// kmsTable is a table on MinIO, behind a proxy. Its bucket has no default encryption.
type kmsTable struct {
	*steptest.Fixture

	proxy *testenv.Proxy
}

const kmsKey = "arn:aws:kms:test"

func newKMSTable(t *testing.T) kmsTable {
	t.Helper()
	lake := testenv.SharedLake(t)
	proxy := testenv.NewProxy(t, lake.S3Endpoint)
	lake.S3Endpoint = proxy.URL
	lake.Warehouse += "/" + lake.Namespace
	return kmsTable{steptest.New(t, steptest.Options{Lake: lake}), proxy}
}

func (k kmsTable) objects() (paths []string) {
	for o, err := range k.Catalog.Store().FS(k.T.Context(), nil).List(k.T.Context(), k.Load().Location()) {
		require.NoError(k.T, err)
		paths = append(paths, o.Path)
	}
	return paths
}

// encrypt makes files look as if their writer had used the KMS key.
func (k kmsTable) encrypt(paths ...string) {
	files := k.OpenCatalog(nil).Store().FS(k.T.Context(), map[string]string{"s3.sse.type": "kms", "s3.sse.key": "test"})
	for _, p := range paths {
		content, err := files.ReadFile(p)
		require.NoError(k.T, err)
		require.NoError(k.T, files.WriteFile(p, content))
	}
}

func (k kmsTable) keyOf(path string) string {
	o, err := k.Catalog.Store().FS(k.T.Context(), nil).Describe(path)
	require.NoError(k.T, err)
	if o.Protection == nil {
		return ""
	}
	return o.Protection.Encryption.Key
}

// applyEveryStep makes compactor write each kind of file for a table from CreateWithEqualityDeletes, and calls check
// after each step.
func applyEveryStep(f *steptest.Fixture, check func()) {
	f.T.Helper()
	rows := tabletest.Rows(f.T, f.Load())
	f.UseTrash()
	apply := func(steps ...maintenance.Step) {
		for _, step := range steps {
			rep, err := f.Apply(step)
			require.NoError(f.T, err)
			require.Equal(f.T, outcome.Done, rep.Status, "%s: %s", rep.Step, rep.Reason)
			check()
		}
	}

	apply(steptest.ConvertOptions())
	require.NotEmpty(f.T, f.RunTasks(f.Load()))
	check()
	apply(maintenance.CompactOptions{RewriteAll: true}, maintenance.StatisticsOptions{}, maintenance.ExpireOptions{}, maintenance.RestoreOptions{AllRuns: true})
	testenv.AwaitStoreClock([]string{"--risk-deleting-files-in-flight"})
	apply(maintenance.OrphanOptions{OlderThan: maintenance.Zero, RiskInFlight: true})
	require.Equal(f.T, rows, tabletest.Rows(f.T, f.Load()))
}

func TestProtection_EveryObjectKeepsTheKey(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ version, key string }{{"2", kmsKey}, {"3", kmsKey}, {"2", ""}} {
		t.Run(c.version+c.key, func(t *testing.T) {
			t.Parallel()
			k := newKMSTable(t)
			k.CreateWithEqualityDeletes(c.version)
			if c.key != "" {
				k.encrypt(k.objects()...)
			}

			// The requests also show the files that are deleted again before their step ends.
			k.proxy.ResetRequests()
			applyEveryStep(k.Fixture, func() {
				for _, r := range k.proxy.Requests() {
					if r.Method == http.MethodPut {
						require.Equal(t, c.key, r.Header.Get("X-Amz-Server-Side-Encryption-Aws-Kms-Key-Id"), r.Path)
					}
				}
			})
			for _, p := range k.objects() {
				require.Equal(t, c.key, k.keyOf(p), p)
			}
		})
	}
}

func TestProtection_EveryLocalFileKeepsTheMode(t *testing.T) {
	t.Parallel()
	for _, mode := range []fs.FileMode{0o600, 0o664} {
		t.Run(mode.String(), func(t *testing.T) {
			t.Parallel()
			f := steptest.New(t, steptest.Options{})
			f.CreateWithEqualityDeletes("2")
			for _, p := range f.AllFiles() {
				require.NoError(t, os.Chmod(strings.TrimPrefix(p, "file://"), mode))
			}

			applyEveryStep(f, func() {
				for _, p := range f.AllFiles() {
					info, err := os.Stat(strings.TrimPrefix(p, "file://"))
					require.NoError(t, err)
					require.Equal(t, mode, info.Mode(), p)
				}
			})
		})
	}
}

func TestProtection_OutputIsEncryptedIfAnyInputIs(t *testing.T) {
	t.Parallel()
	for _, version := range []string{"1", "2"} {
		for encrypted, want := range []string{kmsKey, kmsKey, kmsKey, ""} {
			k := newKMSTable(t)
			tbl := k.CreateTable(k.Ident, steptest.WithProps(table.PropertyFormatVersion, version))
			for i := range 3 {
				before := tabletest.Files(t, tbl)
				tbl = tabletest.Append(t, tbl, tabletest.SequentialRows(10-i, 1)) // The values suggest the opposite order.
				for _, p := range tabletest.Files(t, tbl) {
					if i == encrypted && !strings.Contains(strings.Join(before, " "), p) {
						k.encrypt(p)
					}
				}
			}

			k.proxy.ResetRequests()
			k.RewriteAll()
			isLookup := func(r testenv.Request) bool {
				return r.Method == http.MethodHead && strings.HasPrefix(path.Base(r.Path), "snap-")
			}
			require.Zero(t, k.proxy.Count(isLookup), "the key of the manifest list is known from reading it")
			require.Equal(t, want, k.keyOf(tabletest.Files(t, k.Load())[0]), "version %s, input %d", version, encrypted)
			require.Empty(t, k.keyOf(k.Load().CurrentSnapshot().ManifestList))
		}
	}
}

func TestProtection_DeniedKeySkipsOnlyItsGroup(t *testing.T) {
	t.Parallel()
	k := newKMSTable(t)
	inputs := k.appendFiles(2, 1)
	slices.Reverse(inputs)
	k.encrypt(inputs[0])
	k.denyKey()

	rep, err := k.Apply(steptest.OneGroupPerFile(maintenance.CompactOptions{RewriteAll: true}))
	require.ErrorIs(t, err, outcome.ErrPartial)
	require.NotErrorIs(t, err, store.ErrKeyDenied, "the group is skipped, not failed")
	require.Len(t, rep.Skipped, 1)
	require.Contains(t, rep.Skipped[0].Reason, "s3.sse.key")

	live := tabletest.Files(t, k.Load())
	require.Contains(t, live, inputs[0])
	require.NotContains(t, live, inputs[1])
}

// appendFiles creates the table with n commits of one file each, and returns the files, oldest first.
func (k kmsTable) appendFiles(n, rows int) (paths []string) {
	tbl := k.CreateTable(k.Ident)
	for i := range n {
		tbl = tabletest.Append(k.T, tbl, tabletest.SequentialRows(i*rows, rows))
		paths = append(paths, slices.DeleteFunc(tabletest.Files(k.T, tbl), func(p string) bool { return slices.Contains(paths, p) })...)
	}
	return paths
}

func (k kmsTable) denyKey() {
	k.proxy.Handle(testenv.Rule{
		Match:  func(r *http.Request) bool { return r.Header.Get("X-Amz-Server-Side-Encryption") != "" },
		Action: testenv.RespondWithoutForward(http.StatusForbidden, "<Error><Code>AccessDenied</Code></Error>"),
	})
}

func TestProtection_RetiredKeyLeavesOnlyItsFiles(t *testing.T) {
	t.Parallel()
	k := newKMSTable(t)
	inputs := k.appendFiles(6, 1)
	k.encrypt(inputs[:3]...)
	rows := tabletest.Rows(t, k.Load())
	k.denyKey()

	for _, want := range []outcome.Status{outcome.Done, outcome.NothingToDo} {
		rep, err := k.Apply(maintenance.CompactOptions{MinInputFiles: 2})
		require.NoError(t, err)
		require.Equal(t, want, rep.Status)
		require.Equal(t, outcome.LimitationRetiredKey, rep.SkipLimitation())
		require.Subset(t, tabletest.Files(t, k.Load()), inputs[:3])
		require.Len(t, tabletest.Files(t, k.Load()), 4)
	}
	require.Equal(t, rows, tabletest.Rows(t, k.Load()))
}

// The test server has only one key, so the oldest file pretends to have another, with which no write would succeed.
func TestProtection_OutputGetsTheNewestKey(t *testing.T) {
	t.Parallel()
	k := newKMSTable(t)
	inputs := k.appendFiles(3, 1)
	k.encrypt(inputs[:2]...)
	k.proxy.Handle(testenv.Rule{
		Match: func(r *http.Request) bool { return path.Base(r.URL.Path) == path.Base(inputs[0]) },
		Action: testenv.RewriteResponse(func(status int, header http.Header, body []byte) (int, []byte) {
			header.Set("X-Amz-Server-Side-Encryption-Aws-Kms-Key-Id", "arn:aws:kms:older")
			return status, body
		}),
	})

	k.RewriteAll()
	outputs := tabletest.Files(t, k.Load())
	require.Len(t, outputs, 1, "the file with the older key is merged too")
	require.Equal(t, kmsKey, k.keyOf(outputs[0]))
}

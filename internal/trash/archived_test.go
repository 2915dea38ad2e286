package trash_test

import (
	"bytes"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/outcome"
	"compactor/internal/step/expire"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
	"compactor/pkg/maintenance"
)

func TestTrash_CannotHoldArchivedFiles(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	for class, code := range map[string]string{"GLACIER": "ObjectNotInActiveTierError", "DEEP_ARCHIVE": "InvalidObjectState", "INTELLIGENT_TIERING": "InvalidObjectState"} {
		t.Run(class, func(t *testing.T) {
			t.Parallel()
			lake := testenv.SharedLake(t)
			proxy := testenv.NewProxy(t, lake.S3Endpoint)
			lake.S3Endpoint = proxy.URL
			lake.Warehouse += "/" + lake.Namespace
			f := steptest.New(t, steptest.Options{Lake: lake})
			f.CreateExpirable(3)

			proxy.Handle(testenv.Rule{
				Match:  func(r *http.Request) bool { return strings.HasSuffix(r.Header.Get("X-Amz-Copy-Source"), ".parquet") },
				Action: testenv.RespondWithoutForward(http.StatusForbidden, "<Error><Code>"+code+"</Code></Error>"),
			})
			rep, err := f.Apply(steptest.Tuned(maintenance.ExpireOptions{RetainLast: 1}, func(o *expire.Options) { o.Cleanup.GracePeriod = time.Hour }))
			require.NoError(t, err)
			require.Contains(t, rep.Reason, "except for 2 files that it could not hold, whose deletion cannot be undone")

			// Orphans are less certain to be dead, so they stay.
			for range 2 {
				tabletest.WriteFile(t, f.Load(), tabletest.SequentialRows(100, 3))
			}

			proxy.Handle(testenv.Rule{
				Match: func(r *http.Request) bool { return r.URL.Query().Has("list-type") },
				Action: testenv.RewriteResponse(func(status int, _ http.Header, body []byte) (int, []byte) {
					return status, modified.ReplaceAll(bytes.ReplaceAll(body, []byte("STANDARD"), []byte(class)), []byte("<LastModified>2020"))
				}),
			})
			isListed := class != "INTELLIGENT_TIERING"
			for _, dryRun := range []bool{isListed, false} {
				rep, err = f.Apply(steptest.DryRun(steptest.WithGracePeriod(time.Hour), dryRun))
				require.NoError(t, err)
				require.Equal(t, outcome.NothingToDo, rep.Status, rep.Reason)
				require.Contains(t, strings.Join(rep.Notes, "; "), "kept 2 unreferenced files in an archive storage class")
			}

			rep, err = f.Apply(steptest.WithGracePeriod(0))
			require.NoError(t, err)
			require.Equal(t, 2, rep.Orphans.Deleted)
		})
	}
}

func TestTrash_WorksWithoutServerSideCopies(t *testing.T) {
	t.Parallel()
	lake := testenv.SharedLake(t)
	proxy := testenv.NewProxy(t, lake.S3Endpoint)
	lake.S3Endpoint = proxy.URL
	lake.Warehouse += "/" + lake.Namespace
	f := steptest.New(t, steptest.Options{Lake: lake})
	f.UseTrash()
	f.CreateExpirable(3)
	proxy.Handle(testenv.Rule{
		Match:  func(r *http.Request) bool { return r.Header.Get("X-Amz-Copy-Source") != "" },
		Action: testenv.RespondWithoutForward(http.StatusForbidden, "<Error><Code>AccessDenied</Code></Error>"),
	})

	expired, err := f.Apply(maintenance.ExpireOptions{})
	require.NoError(t, err)
	restored, err := f.Apply(maintenance.RestoreOptions{Run: expired.Expire.Files.Trash.Run})
	require.NoError(t, err)
	require.Positive(t, restored.Restore.Bytes)
	require.Equal(t, expired.Expire.Files.DeletedBytes, restored.Restore.Bytes)
}

var modified = regexp.MustCompile(`<LastModified>\d{4}`)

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
	"compactor/internal/testing/testenv"
	"compactor/pkg/maintenance"
)

func TestTrash_KeepsArchivedFiles(t *testing.T) {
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
			require.Contains(t, strings.Join(rep.Notes, "; "), "kept expired files in an archive storage class")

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

var modified = regexp.MustCompile(`<LastModified>\d{4}`)

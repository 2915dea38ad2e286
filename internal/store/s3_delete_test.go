package store_test

import (
	"fmt"
	"io/fs"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/store"
	"compactor/internal/testing/testenv"
)

func isBatchDelete(r *http.Request) bool { return r.URL.Query().Has("delete") }

// A batch has status 200, and an error for each key that remains. See "Response Elements" in
// https://docs.aws.amazon.com/AmazonS3/latest/API/API_DeleteObjects.html.
func TestS3Delete_RetriesKeyOfBatch(t *testing.T) {
	for name, c := range map[string]struct {
		key, code       string
		failsAgain      bool
		wantErr         string
		wantSingleTries int
	}{
		"internal error":    {key: "root/a", code: "InternalError", wantSingleTries: 1},
		"throttled":         {key: "root/a", code: "SlowDown", wantSingleTries: 1},
		"another key":       {key: "a", code: "InternalError", wantSingleTries: 2},
		"the error remains": {key: "root/a", code: "InternalError", failsAgain: true, wantErr: "InternalError", wantSingleTries: 2},
		"denied":            {key: "root/a", code: "AccessDenied", wantErr: "AccessDenied"},
	} {
		t.Run(name, func(t *testing.T) {
			s, proxy, root := newProxiedStore(t, func(o *store.Options) { o.S3.MaxAttempts = 2 })
			f := s.FS(t.Context(), nil)
			require.NoError(t, f.WriteFile(root+"/a", []byte("x")))
			proxy.Handle(testenv.Rule{Match: isBatchDelete, Action: testenv.RespondWithoutForward(http.StatusOK,
				fmt.Sprintf("<DeleteResult><Error><Key>%s</Key><Code>%s</Code></Error></DeleteResult>", c.key, c.code))})
			if c.failsAgain {
				proxy.Handle(testenv.Rule{
					Match:  testenv.MethodPath(http.MethodDelete, "/**"),
					Action: testenv.RespondWithoutForward(http.StatusInternalServerError, "<Error><Code>InternalError</Code></Error>"),
				})
			}

			_, err := f.DeleteFiles(t.Context(), []string{root + "/a", root + "/b"})
			_, statErr := f.Stat(root + "/a")
			require.Equal(t, c.wantSingleTries, proxy.Count(testenv.RequestMatches(http.MethodDelete, "/**")))
			if c.wantErr == "" {
				require.NoError(t, err)
				require.ErrorIs(t, statErr, fs.ErrNotExist)
			} else {
				require.ErrorContains(t, err, c.wantErr)
				require.NoError(t, statErr)
			}
		})
	}
}

// XML cannot hold the control character. Replacing it with U+FFFD would give the name of another object.
func TestS3Delete_KeyWithControlCharacter(t *testing.T) {
	s, proxy, root := newProxiedStore(t)
	f := s.FS(t.Context(), nil)
	dead, live := []string{root + "/a\x01", root + "/b", root + "/c"}, root+"/a\uFFFD"
	for _, path := range append([]string{live}, dead...) {
		require.NoError(t, f.WriteFile(path, []byte("x")))
	}

	_, err := f.DeleteFiles(t.Context(), dead)
	require.NoError(t, err)
	require.Equal(t, []string{live}, listedPaths(t, f, root))

	var batchStatuses []int
	for _, r := range proxy.Requests() {
		if r.Query.Has("delete") {
			batchStatuses = append(batchStatuses, r.Status)
		}
	}
	require.Equal(t, []int{http.StatusOK}, batchStatuses, "the other keys are deleted in one batch")
}

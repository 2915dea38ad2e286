package rest_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/store"
	"compactor/internal/testing/catalogtest"
	"compactor/internal/testing/testenv"
)

// MinIO enforces the scope of each prefix's credentials. Those of the first load are invalid and have expired.
func TestStorageConfig_UsesAndRenewsLongestPrefix(t *testing.T) {
	lake := testenv.SharedLake(t)
	t.Setenv("AWS_ACCESS_KEY_ID", lake.AccessKey)
	t.Setenv("AWS_SECRET_ACCESS_KEY", lake.SecretKey)
	admin := catalogtest.Open(t, catalogtest.LakeOptions(lake, lake.CatalogURI))
	created := catalogtest.Load(t, admin, catalogtest.CreateTable(t, admin, lake.Namespace, "t"))
	home := created.Location()
	data := home + "-data"

	var loads atomic.Int32
	proxy := testenv.NewProxy(t, lake.CatalogURI)
	proxy.Handle(testenv.Rule{
		Match: testenv.MethodPath(http.MethodGet, catalogtest.CommitPath),
		Action: testenv.RewriteResponse(func(status int, _ http.Header, body []byte) (int, []byte) {
			isFirst := loads.Add(1) == 1
			var credentials []any
			for prefix, scope := range map[string]string{home: home, data + "/": data} {
				config := map[string]string{"s3.session-token-expires-at-ms": fmt.Sprint(time.Now().Add(time.Hour).UnixMilli())}
				assert.NoError(t, lake.VendCredentials(t.Context(), scope, config))
				if isFirst {
					config["s3.session-token-expires-at-ms"] = "1"
					config["s3.secret-access-key"] = "expired"
				}
				credentials = append(credentials, map[string]any{"prefix": prefix, "config": config})
			}

			var response map[string]any
			assert.NoError(t, json.Unmarshal(body, &response))
			response["storage-credentials"] = credentials
			body, err := json.Marshal(response)
			assert.NoError(t, err)
			return status, body
		}),
	})
	o := catalogtest.LakeOptions(lake, proxy.URL)
	o.Storage.S3 = store.S3Options{Endpoint: lake.S3Endpoint}
	files := tableFileIO(t, catalogtest.Load(t, catalogtest.Open(t, o), created.Identifier())).WithScope(home, data)

	source := strings.Replace(data, "s3:", "s3a:", 1) + "/dir/a"
	require.NoError(t, files.WriteFile(source, []byte("rows")))
	dirs, err := files.ListDirs(data)
	require.NoError(t, err)
	require.Len(t, dirs, 1)

	require.NoError(t, files.Copy(store.Copy{From: source, Size: 4, To: home + "/copy"}))
	require.Error(t, files.CanCopy(source, home+"/range"))
	_, version, err := files.OpenTail(source, 4)
	require.NoError(t, err)
	w, err := files.CreateWriter(home + "/range")
	require.NoError(t, err)
	require.NoError(t, errors.Join(w.CopyRange(source, version, 1, 2), w.Close()))
	for name, want := range map[string]string{"/copy": "rows", "/range": "ow"} {
		got, err := files.ReadFile(home + name)
		require.NoError(t, err)
		require.Equal(t, want, string(got))
	}

	_, err = files.DeleteFiles(t.Context(), []string{home + "/copy", data + "/dir/a", home + "/range"})
	require.NoError(t, err)
	require.ErrorIs(t, files.WriteFile(lake.Warehouse+"/outside", nil), fs.ErrPermission, "the job's own identity is not used")
	require.EqualValues(t, 2, loads.Load(), "one reload renews all prefixes")
}

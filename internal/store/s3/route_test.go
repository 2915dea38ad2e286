package s3

import (
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/store"
)

// newAWSRecorder stands in for STS, S3 and a forward proxy. It reports each S3 request. The access
// key of an assumed role is ROLE-SESSION.
func newAWSRecorder(t *testing.T) (string, <-chan *http.Request) {
	t.Helper()
	requests := make(chan *http.Request, 16)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.FormValue("Action") != "AssumeRole" {
			requests <- r.Clone(r.Context())
			return
		}
		_, _ = fmt.Fprintf(w, `<AssumeRoleResponse><AssumeRoleResult><Credentials><AccessKeyId>%s-%s</AccessKeyId>
<SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken><Expiration>2100-01-01T00:00:00Z</Expiration>
</Credentials></AssumeRoleResult></AssumeRoleResponse>`, r.FormValue("RoleArn"), r.FormValue("RoleSessionName"))
	}))
	t.Cleanup(server.Close)
	return server.URL, requests
}

func statWithProperties(t *testing.T, extra map[string]string) error {
	t.Helper()
	props := map[string]string{store.PropAccessKeyID: "base", store.PropSecretKey: "secret"}
	maps.Copy(props, extra)
	b, err := newConnector(t, store.S3Options{}).Backend(t.Context(), props, nil)
	if err == nil {
		_, err = b.Stat(t.Context(), "s3://lake/a")
	}
	return err
}

func TestS3Route_AssumesRole(t *testing.T) {
	address, requests := newAWSRecorder(t)
	t.Setenv("AWS_ENDPOINT_URL_STS", address)

	for key, props := range map[string]map[string]string{
		"a-nightly":   {"s3.role-arn": "a", "client.role-arn": "b", "client.role-session-name": "nightly"},
		"b-compactor": {"client.role-arn": "b"},
		"base":        {"s3.role-arn": "a", store.PropSessionToken: "vended"},
	} {
		props[store.PropEndpoint] = address
		require.NoError(t, statWithProperties(t, props))
		require.Contains(t, (<-requests).Header.Get("Authorization"), "Credential="+key+"/")
	}
}

func TestS3Route_UsesProxy(t *testing.T) {
	address, requests := newAWSRecorder(t)
	require.NoError(t, statWithProperties(t, map[string]string{store.PropEndpoint: "http://s3.invalid", propProxyURI: address}))
	require.Equal(t, "s3.invalid", (<-requests).Host)

	err := statWithProperties(t, map[string]string{store.PropEndpoint: address, propProxyURI: "u:hunter2@proxy"})
	require.ErrorContains(t, err, propProxyURI)
	require.NotContains(t, err.Error(), "hunter2")
}

func TestS3Route_EndpointVariableNeedsNoRegion(t *testing.T) {
	address, requests := newAWSRecorder(t)
	t.Setenv("AWS_ENDPOINT_URL_S3", address)
	t.Setenv("AWS_CONFIG_FILE", os.DevNull)
	t.Setenv("AWS_REGION", "")
	t.Setenv("AWS_DEFAULT_REGION", "")

	require.NoError(t, statWithProperties(t, nil))
	require.Equal(t, "/lake/a", (<-requests).URL.Path)
}

package rest_test

import (
	"io"
	"net/http"
	"sync/atomic"
	"testing"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/testing/catalogtest"
)

// response is an error response.
type response struct {
	status        int
	awsType, body string
}

func (r response) write(w http.ResponseWriter) {
	w.Header().Set("X-Amzn-Errortype", r.awsType)
	w.WriteHeader(r.status)
	_, _ = io.WriteString(w, r.body)
}

func TestBadRequest_OnlyAKnownCauseIsLasting(t *testing.T) {
	for r, isLasting := range map[response]bool{
		{status: 400, awsType: "AccessDeniedException", body: `{"message":"no"}`}:                                          true,
		{status: 400, body: `{"error":{"type":"IllegalArgumentException","message":"Cannot read unsupported version 5"}}`}: true,
		{status: 400, body: `{"error":{"type":"IllegalArgumentException","message":"Cannot parse missing int: id"}}`}:      true,
		{status: 400, body: `{"error":{"type":"BadRequestException","message":"t is not an Iceberg compatible table"}}`}:   true,
		{status: 404, body: `{"error":{"type":"NoSuchIcebergTableException","message":"no"}}`}:                             true,

		{status: 400}:                 false,
		{status: 400, body: `<html>`}: false,
		{status: 400, body: `{"error":{"type":"IllegalArgumentException","message":"Invalid state"}}`}: false,
		{status: 406, body: `{"error":{"type":"UnsupportedOperationException","message":"no"}}`}:       false,
	} {
		c := openFake(t, "{}", nil, func(w http.ResponseWriter, _ *http.Request) { r.write(w) })
		_, loadErr := c.LoadTable(t.Context(), table.Identifier{"n", "t"})
		_, headerErr := c.LoadHeader(t.Context(), table.Identifier{"n", "t"})
		for _, err := range []error{loadErr, headerErr} {
			require.Error(t, err)
			require.Equal(t, isLasting, catalog.IsLastingError(err), "%v: %v", r, err)
		}
	}
}

func TestThrottling_IsRecognizedWhateverItsStatus(t *testing.T) {
	result := loadResult(t, nil, nil)
	for _, r := range []response{
		{status: 400, awsType: "ThrottlingException", body: `{"message":"Rate exceeded"}`},
		{status: 400, awsType: "ThrottlingException:http://internal.example.com/"},
		{status: 400, body: `{"__type":"com.example#ThrottlingException"}`},
		{status: 400, body: `{"error":{"type":"TooManyRequestsException","message":"no"}}`},
		{status: 403, body: `{"error":{"message":"no","errors":[{"reason":"rateLimitExceeded"}]}}`},
	} {
		var requests atomic.Int32
		c := openFake(t, "{}", nil, func(w http.ResponseWriter, req *http.Request) {
			if requests.Add(1) == 1 || req.Method == http.MethodPost {
				r.write(w)
				return
			}
			_, _ = w.Write(result)
		})
		_, err := c.LoadHeader(t.Context(), table.Identifier{"n", "t"})
		require.NoError(t, err, r)

		var commitErr *catalog.CommitError
		require.ErrorAs(t, catalogtest.CommitStale(t.Context(), c, table.Identifier{"n", "t"}), &commitErr)
		require.True(t, commitErr.Throttled(), r)
		require.Equal(t, catalog.Unknown, commitErr.Outcome, r)
	}
}

func TestLoadHeader_RepeatsWithoutItsParameter(t *testing.T) {
	result := loadResult(t, map[string]string{table.WriteDataPathKey: "s3://b/data"}, nil)
	for status, want := range map[int][]string{
		200: {"snapshots=refs"}, 403: {"snapshots=refs"},
		400: {"snapshots=refs", ""}, 500: {"snapshots=refs", ""}, 501: {"snapshots=refs", ""},
	} {
		var queries []string
		c := openFake(t, "{}", nil, func(w http.ResponseWriter, r *http.Request) {
			queries = append(queries, r.URL.RawQuery)
			if r.URL.Query().Has("snapshots") && status != http.StatusOK {
				response{status: status}.write(w)
				return
			}
			_, _ = w.Write(result)
		})

		header, err := c.LoadHeader(t.Context(), table.Identifier{"n", "t"})
		require.Equal(t, want, queries, status)
		if status != http.StatusForbidden {
			require.NoError(t, err, status)
			require.Equal(t, "s3://b/data", header.Properties[table.WriteDataPathKey])
		}
	}
}

func TestWalk_TellsAFlatCatalogFromAFailure(t *testing.T) {
	noSuchNamespace := response{status: 404, body: `{"error":{"type":"NoSuchNamespaceException","message":"no"}}`}
	for name, c := range map[string]struct {
		forNamespace, forOthers response
		isFlat                  bool
	}{
		"every parent is rejected": {response{status: 400}, response{status: 400}, true},
		"the reason is given":      {response{status: 400, body: `{"error":{"message":"Multipart namespaces are not supported."}}`}, noSuchNamespace, true},
		"one listing fails":        {response{status: 400}, noSuchNamespace, false},
	} {
		cat := openFake(t, "{}", nil, func(w http.ResponseWriter, r *http.Request) {
			switch r.URL.Query().Get("parent") {
			case "":
				_, _ = io.WriteString(w, `{"namespaces":[["n"]],"identifiers":[{"namespace":["n"],"name":"t"}]}`)
			case "n":
				c.forNamespace.write(w)
			default:
				c.forOthers.write(w)
			}
		})

		var errs []error
		for _, err := range cat.Walk(t.Context(), func(table.Identifier) bool { return true }) {
			if err != nil {
				require.False(t, catalog.IsLastingError(err), name)
				errs = append(errs, err)
			}
		}
		require.Equal(t, c.isFlat, len(errs) == 0, "%s: %v", name, errs)
	}
}

package rest_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/testing/catalogtest"
	"compactor/internal/testing/testenv"
)

func isCommit(r testenv.Request) bool {
	return testenv.RequestMatches(http.MethodPost, catalogtest.CommitPath)(r)
}

// Each case pairs a failed commit request with its expected outcome. The applied field is true if
// the catalog applied the commit despite the failure.
func TestCommit_ClassifiesFailures(t *testing.T) {
	testenv.Integration(t)
	const errorBody = `{"error":{"message":"no","type":"SomeException","code":%d}}`
	respond := func(status int) testenv.Action {
		return testenv.RespondWithoutForward(status, fmt.Sprintf(errorBody, status))
	}
	truncate := testenv.RewriteResponse(func(status int, _ http.Header, body []byte) (int, []byte) { return status, body[:len(body)/2] })

	for name, test := range map[string]struct {
		action  testenv.Action
		want    catalog.Outcome
		status  int
		applied bool
	}{
		"400":                        {action: respond(400), want: catalog.Rejected, status: 400},
		"401":                        {action: respond(401), want: catalog.Rejected, status: 401},
		"403":                        {action: respond(403), want: catalog.Rejected, status: 403},
		"404":                        {action: respond(404), want: catalog.Rejected, status: 404},
		"403 with an HTML body":      {action: testenv.RespondWithoutForward(403, "<html>"), want: catalog.Rejected, status: 403},
		"405":                        {action: respond(405), want: catalog.Rejected, status: 405},
		"406":                        {action: respond(406), want: catalog.Rejected, status: 406},
		"413":                        {action: respond(413), want: catalog.Rejected, status: 413},
		"415":                        {action: respond(415), want: catalog.Rejected, status: 415},
		"422 in plain text":          {action: testenv.RespondWithoutForward(422, "missing field `x`"), want: catalog.Rejected, status: 422},
		"409":                        {action: respond(409), want: catalog.Conflict, status: 409},
		"409 with an HTML body":      {action: testenv.RespondWithoutForward(409, "<html>"), want: catalog.Conflict, status: 409},
		"403 with a truncated body":  {action: testenv.TruncatedResponse(403, `{"error":`), want: catalog.Rejected, status: 403},
		"409 after forward":          {action: testenv.ForwardThenRespond(409, ""), want: catalog.Conflict, status: 409, applied: true},
		"408":                        {action: respond(408), want: catalog.Unknown, status: 408},
		"419":                        {action: respond(419), want: catalog.Unknown, status: 419},
		"429":                        {action: respond(429), want: catalog.Unknown, status: 429},
		"500":                        {action: respond(500), want: catalog.Unknown, status: 500},
		"501":                        {action: respond(501), want: catalog.Unknown, status: 501},
		"502":                        {action: respond(502), want: catalog.Unknown, status: 502},
		"503":                        {action: respond(503), want: catalog.Unknown, status: 503},
		"504 after forward":          {action: testenv.ForwardThenRespond(504, ""), want: catalog.Unknown, status: 504, applied: true},
		"204":                        {action: testenv.ForwardThenRespond(204, ""), want: catalog.Unknown, status: 204, applied: true},
		"a redirect":                 {action: redirect(), want: catalog.Unknown, applied: true},
		"200 with an empty body":     {action: testenv.ForwardThenRespond(200, ""), want: catalog.Unknown, status: 200, applied: true},
		"200 with an empty document": {action: testenv.ForwardThenRespond(200, "{}"), want: catalog.Unknown, status: 200, applied: true},
		"200 with half a body":       {action: truncate, want: catalog.Unknown, status: 200, applied: true},
		"timeout":                    {action: testenv.Delay(time.Minute), want: catalog.Unknown},
	} {
		t.Run(name, func(t *testing.T) {
			testenv.EachCatalog(t, func(t *testing.T, lake *testenv.Lake) {
				proxy := testenv.NewProxy(t, lake.CatalogURI)
				c := catalogtest.Open(t, catalogtest.LakeOptions(lake, proxy.URL))
				ident := catalogtest.CreateTable(t, c, lake.Namespace, "t")
				tbl := catalogtest.Load(t, c, ident)
				proxy.ResetRequests()
				proxy.Handle(testenv.Rule{Match: testenv.MethodPath(http.MethodPost, catalogtest.CommitPath), Action: test.action})

				limit := 10 * time.Second
				if name == "timeout" {
					limit = 300 * time.Millisecond
				}
				ctx, cancel := context.WithTimeout(t.Context(), limit)
				defer cancel()
				err := catalogtest.Commit(ctx, t, c, tbl, "x")

				require.Error(t, err)
				require.Equal(t, test.want, catalog.Classify(err), "%v", err)
				require.Equal(t, test.want, catalog.Classify(fmt.Errorf("round 3: %w", err)), "wrapped")
				var ce *catalog.CommitError
				require.ErrorAs(t, err, &ce)
				require.Equal(t, ident, ce.Ident)
				require.True(t, ce.Sent)
				if test.status != 0 {
					require.Equal(t, test.status, ce.Status)
				}
				require.Equal(t, 1, proxy.Count(isCommit), "sent once")

				proxy.ClearRules()
				_, applied := catalogtest.Load(t, c, ident).Properties()["mark"]
				require.Equal(t, test.applied, applied)
			})
		})
	}
}

// redirect applies the commit and responds with a 307 to another table on the same server. A
// client that followed the redirect would resend the commit to that table.
func redirect() testenv.Action {
	return testenv.RewriteResponse(func(_ int, h http.Header, _ []byte) (int, []byte) {
		h.Set("Location", "/v1/analytics/namespaces/x/tables/y")
		return http.StatusTemporaryRedirect, nil
	})
}

func TestCommit_SuccessTakesOneRequest(t *testing.T) {
	testenv.EachCatalog(t, func(t *testing.T, lake *testenv.Lake) {
		proxy := testenv.NewProxy(t, lake.CatalogURI)
		c := catalogtest.Open(t, catalogtest.LakeOptions(lake, proxy.URL))
		tbl := catalogtest.Load(t, c, catalogtest.CreateTable(t, c, lake.Namespace, "t"))
		proxy.ResetRequests()

		err := catalogtest.Commit(t.Context(), t, c, tbl, "x")
		require.NoError(t, err)
		require.Equal(t, catalog.Committed, catalog.Classify(err))
		require.Len(t, proxy.Requests(), 1)
	})
}

func TestCommit_UnsentRequestIsRejected(t *testing.T) {
	testenv.Integration(t)
	lake := testenv.NewLake(t)
	c := catalogtest.Open(t, catalogtest.LakeOptions(lake, lake.CatalogURI))
	tbl := catalogtest.Load(t, c, catalogtest.CreateTable(t, c, lake.Namespace, "t"))

	canceled, cancel := context.WithCancelCause(t.Context())
	errClaimLost := errors.New("the claim was lost")
	cancel(errClaimLost)
	err := catalogtest.Commit(canceled, t, c, tbl, "x")
	require.Equal(t, catalog.Rejected, catalog.Classify(err))
	require.ErrorIs(t, err, errClaimLost)

	lake.Kill9(t)
	err = catalogtest.Commit(t.Context(), t, c, tbl, "x")
	require.Equal(t, catalog.Rejected, catalog.Classify(err), "%v", err)
	var ce *catalog.CommitError
	require.ErrorAs(t, err, &ce)
	require.False(t, ce.Sent)
	require.ErrorContains(t, err, "not sent")
}

func TestCommit_NotSentIfTokenFetchFails(t *testing.T) {
	testenv.EachCatalog(t, func(t *testing.T, lake *testenv.Lake) {
		proxy := testenv.NewProxy(t, lake.CatalogURI)
		// A token with a one-second lifetime is renewed before each request.
		proxy.Handle(testenv.Rule{
			Match: testenv.MethodPath(http.MethodPost, "/v1/oauth/tokens"),
			Action: testenv.RewriteResponse(func(status int, _ http.Header, body []byte) (int, []byte) {
				return status, shortenTokenLifetime(t, body)
			}),
		})
		c := catalogtest.Open(t, catalogtest.LakeOptions(lake, proxy.URL))
		ident := catalogtest.CreateTable(t, c, lake.Namespace, "t")
		tbl := catalogtest.Load(t, c, ident)

		proxy.ClearRules()
		proxy.Handle(testenv.Rule{
			Match:  testenv.MethodPath(http.MethodPost, "/v1/oauth/tokens"),
			Action: testenv.RespondWithoutForward(http.StatusUnauthorized, `{"error":"invalid_client"}`),
		})
		proxy.ResetRequests()

		err := catalogtest.Commit(t.Context(), t, c, tbl, "x")
		require.Equal(t, catalog.Rejected, catalog.Classify(err), "%v", err)
		require.Zero(t, proxy.Count(isCommit))
	})
}

func shortenTokenLifetime(t *testing.T, body []byte) []byte {
	t.Helper()
	var token map[string]any
	require.NoError(t, json.Unmarshal(body, &token))
	token["expires_in"] = 1
	changed, err := json.Marshal(token)
	require.NoError(t, err)
	return changed
}

package main

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

// readmePolicy is the retention of the README's configuration.
const readmePolicy = "defaults: {expire: {older_than: 7d}}\n"

// agingLake is a fixture in which days can pass. Its catalog seems to have only the fixture's namespace.
type agingLake struct {
	*fixture

	clock *testenv.LakeClock
}

func newAgingLake(t *testing.T) *agingLake {
	t.Helper()
	f := newFixture(t)
	clock := testenv.NewLakeClock(t, f.lake)
	f.s3.Handle(testenv.Rule{Action: testenv.RewriteResponse(clock.AgeResponse)})
	f.catalog.Handle(testenv.Rule{
		Match: func(r *http.Request) bool {
			return strings.HasSuffix(r.URL.Path, "/namespaces") && !r.URL.Query().Has("parent")
		},
		Action: testenv.RespondWithoutForward(http.StatusOK, fmt.Sprintf(`{"namespaces":[[%q]]}`, f.ident[0])),
	})
	f.catalog.Handle(testenv.Rule{Action: testenv.RewriteResponse(clock.AgeResponse)})

	f.catalog = testenv.NewProxy(t, f.catalog.URL) // It has only the test's own rules.
	f.writeConfig(string(f.mode), readmePolicy)
	f.env["COMPACTOR_CONFIG"] = f.config
	return &agingLake{fixture: f, clock: clock}
}

func (l *agingLake) passDays(days int) { l.clock.PassDays(days, l.lake.Objects(l.t, l.ident[0]+"/")) }

// sibling returns a fixture for another table, whose name is relative to the lake's namespace.
func (l *agingLake) sibling(name ...string) *fixture {
	other := *l.fixture
	other.ident = append(table.Identifier{l.ident[0]}, name...)
	return &other
}

// keys returns the keys of the lake's objects that contain part.
func (l *agingLake) keys(part string) (keys []string) {
	for key := range l.lake.Objects(l.t, l.ident[0]+"/") {
		if strings.Contains(key, part) {
			keys = append(keys, key)
		}
	}
	return keys
}

// failLoads makes the catalog respond to every load of other with action.
func (l *agingLake) failLoads(other *fixture, action testenv.Action) {
	l.catalog.Handle(testenv.Rule{Match: testenv.MethodPath(http.MethodGet, "/v1/**/tables/"+other.ident[len(other.ident)-1]), Action: action})
}

// dropEntry removes the fixture's name from the catalog, and leaves its files.
func (f *fixture) dropEntry() {
	f.t.Helper()
	require.NoError(f.t, f.directCatalog.Client().DropTable(storetest.Context(f.t.Context(), f.directCatalog.Store()), f.ident))
}

// register adds the fixture's name to the catalog, for the metadata file at location.
func (f *fixture) register(location string) {
	f.t.Helper()
	ctx := storetest.Context(f.t.Context(), f.directCatalog.Store())
	client := f.directCatalog.Client().(interface {
		RegisterTable(context.Context, table.Identifier, string) (*table.Table, error)
	})
	_, err := client.RegisterTable(ctx, f.ident, location)
	require.NoError(f.t, err)
}

// sharings has the ways in which the table other can need files that source is about to release. other exists.
var sharings = map[string]func(source, other *fixture){
	"importer": func(source, other *fixture) {
		tx := other.load().NewTransaction()
		require.NoError(other.t, tx.AddFiles(other.t.Context(), tabletest.Files(other.t, source.load()), nil, false))
		_, err := tx.Commit(other.t.Context())
		require.NoError(other.t, err)
	},
	"second name": func(source, other *fixture) {
		other.dropEntry()
		other.register(source.load().MetadataLocation())
	},
	"guest": func(source, other *fixture) {
		setProps(other.t, other.load(), table.WriteDataPathKey, source.load().Location()+"/data")
		tabletest.AppendFiles(other.t, other.load(), 2, 1)
	},
}

// icebergError returns an error response of the REST specification.
func icebergError(status int, kind, message string) testenv.Action {
	return testenv.RespondWithoutForward(status, fmt.Sprintf(`{"error": {"code": %d, "type": %q, "message": %q}}`, status, kind, message))
}

func unknownBadRequest() testenv.Action {
	return icebergError(http.StatusBadRequest, "BadRequestException", "Malformed request")
}

// glueThrottling responds as AWS services do, which name the error only in a header. It is for reads, because it also
// forwards the request.
func glueThrottling() testenv.Action {
	return testenv.RewriteResponse(func(_ int, header http.Header, _ []byte) (int, []byte) {
		header.Set("X-Amzn-Errortype", "ThrottlingException")
		return http.StatusBadRequest, []byte(`{"message":"Rate exceeded"}`)
	})
}

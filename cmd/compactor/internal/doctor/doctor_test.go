package doctor

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/catalog/registry"
	"compactor/internal/config"
	"compactor/internal/outcome"
	"compactor/internal/store"
	"compactor/internal/store/backends"
	"compactor/internal/textfmt"
	"compactor/pkg/claim"
)

// localSetup is a SQLite catalog in a temporary directory, without a claim.
type localSetup struct {
	t   *testing.T
	dir string
	cfg *config.Config
}

func (s localSetup) Config() *config.Config                        { return s.cfg }
func (s localSetup) OpenClaim(context.Context) (claim.Mode, error) { return claim.ModeNone, nil }

func (s localSetup) CatalogOptions() catalog.Options {
	return catalog.Options{Catalog: catalog.Settings{Type: "sql", Name: "test", URI: "sqlite:" + s.dir + "/catalog.db", Warehouse: "file://" + s.dir}}
}

func (localSetup) Commands() textfmt.Commands { return textfmt.Commands{} }

func (s localSetup) OpenCatalog(ctx context.Context, o catalog.Options) (*catalog.Catalog, error) {
	cat, err := registry.Open(ctx, o)
	if err == nil {
		s.t.Cleanup(func() { require.NoError(s.t, cat.Close()) })
	}
	return cat, err
}

func (s localSetup) UnmatchedEntries(context.Context) ([]config.TablePolicy, error) { return nil, nil }

func verdicts(rep Report) map[string]Verdict {
	out := map[string]Verdict{}
	for _, c := range rep.Checks {
		out[c.Component+" "+c.Name] = c.Verdict
	}
	return out
}

func TestRun_ProbesAnEmptyCatalog(t *testing.T) {
	t.Parallel()
	setup := localSetup{t: t, dir: t.TempDir(), cfg: &config.Config{Claim: config.Claim{Mode: "none"}}}
	probe := filepath.Join(setup.dir, "probe")

	rep, err := Run(t.Context(), Options{Now: time.Now, Probe: "file://" + probe, Timeout: time.Minute, MaxSkew: time.Minute},
		func(context.Context) (Setup, error) { return setup, nil })

	require.ErrorIs(t, err, outcome.ErrPartial)
	require.Equal(t, 3, rep.ExitCode)
	require.Subset(t, verdicts(rep), map[string]Verdict{"claim mode none": OK, "catalog tables": Warning, "store write": OK, "store delete": OK, "store purge": OK})
	require.NoDirExists(t, probe)
}

func TestRun_StopsAtInvalidConfiguration(t *testing.T) {
	t.Parallel()
	rep, err := Run(t.Context(), Options{Now: time.Now, Timeout: time.Minute}, func(context.Context) (Setup, error) { return nil, errors.New("unknown key") })

	require.ErrorIs(t, err, outcome.ErrUsage)
	require.Equal(t, map[string]Verdict{"program version": OK, "configuration values": Error}, verdicts(rep))
}

func TestProbe_BlamesPermissionsOnlyForDenials(t *testing.T) {
	t.Parallel()
	for code, status := range map[string]int{"AccessDenied": 403, "XAmzContentSHA256Mismatch": 400, "NotImplemented": 501, "PermanentRedirect": 301} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			http.Error(w, "<Error><Code>"+code+"</Code></Error>", status)
		}))
		t.Cleanup(server.Close)
		s, err := backends.New(store.Options{S3: store.S3Options{Endpoint: server.URL, AccessKeyID: "k", SecretAccessKey: "s"}})
		require.NoError(t, err)

		d := &doctor{opts: Options{Probe: "s3://lake", Timeout: time.Minute}}
		d.probePermissions(t.Context(), s.FS(t.Context(), nil))
		require.Equal(t, code == "AccessDenied", strings.Contains(d.rep.Checks[0].Remedy, "s3:PutObject"), code)
	}
}

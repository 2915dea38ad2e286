package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	icebergio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/catalog/registry"
	"compactor/internal/engine"
	"compactor/internal/iceberg/sortorder"
	"compactor/internal/planner"
	"compactor/internal/result"
	"compactor/internal/store"
	"compactor/internal/testing/testenv"
	"compactor/pkg/claim"
)

// fixture is a table on a real S3 server and REST catalog, with claims in a real PostgreSQL server.
// compactor reaches the catalog and the object store through proxies. The test connects directly.
type fixture struct {
	t             *testing.T
	lake          *testenv.Lake
	db            *testenv.Database
	catalog       *testenv.Proxy
	s3            *testenv.Proxy
	directCatalog *catalog.Catalog
	ident         table.Identifier
	env           map[string]string
	config        string
	stdin         string // compactor's standard input
	mode          claim.Mode
	now           func() time.Time // nil means the real clock
	// rewriteFaults injects faults into the rewrite of data files.
	rewriteFaults engine.Faults
}

func newFixture(t *testing.T) *fixture {
	t.Helper()
	return newFixtureOn(t, testenv.SharedLake(t))
}

// newFixtureOn is like newFixture but uses the given catalog, as testenv.EachCatalog requires.
func newFixtureOn(t *testing.T, lake *testenv.Lake) *fixture {
	t.Helper()
	f := &fixture{
		t: t, lake: lake, db: testenv.Postgres(t),
		catalog: testenv.NewProxy(t, lake.CatalogURI), s3: testenv.NewProxy(t, lake.S3Endpoint),
		ident: table.Identifier{lake.Namespace, "events"},
	}
	f.env = map[string]string{
		"COMPACTOR_CATALOG_CREDENTIAL":           lake.AccessKey + ":" + lake.SecretKey,
		"COMPACTOR_STORAGE_S3_ACCESS_KEY_ID":     lake.AccessKey,
		"COMPACTOR_STORAGE_S3_SECRET_ACCESS_KEY": lake.SecretKey,
		"COMPACTOR_CLAIM_POSTGRES":               f.db.DSN,
	}

	f.config = filepath.Join(t.TempDir(), "compactor.yaml")
	f.mode = claim.ModeAdvisory
	f.writeConfig(string(f.mode), "")

	f.directCatalog = f.openCatalog(lake.CatalogURI)
	return f
}

// openCatalogWithS3 opens the catalog at uri with the given S3 endpoint.
func (f *fixture) openCatalogWithS3(uri, s3Endpoint string) *catalog.Catalog {
	f.t.Helper()
	opened, err := registry.Open(context.Background(), catalog.Options{
		Catalog: catalog.Settings{
			Type: "rest", Name: "test", URI: uri, Warehouse: f.lake.Warehouse,
			Credential: f.lake.AccessKey + ":" + f.lake.SecretKey,
		},
		Storage: store.Options{S3: store.S3Options{
			Endpoint: s3Endpoint, Region: f.lake.Region,
			AccessKeyID: f.lake.AccessKey, SecretAccessKey: f.lake.SecretKey, URLStyle: store.StylePath,
		}},
	})
	require.NoError(f.t, err)
	f.t.Cleanup(func() { require.NoError(f.t, opened.Close()) })
	return opened
}

func (f *fixture) writeConfig(mode, extra string) {
	f.t.Helper()
	content := fmt.Sprintf(`catalog:
  type: rest
  uri: %s
  warehouse: %s
storage:
  s3:
    endpoint: %s
    region: %s
    url_style: path
claim:
  mode: %s
  realm: %s
%s`, f.catalog.URL, f.lake.Warehouse, f.s3.URL, f.lake.Region, mode, f.realm(), extra)
	require.NoError(f.t, os.WriteFile(f.config, []byte(content), 0o600))
}

func (f *fixture) name() string { return strings.Join(f.ident, ".") }

// execution holds the exit code and output of a compactor run.
type execution struct {
	code           int
	stdout, stderr string
}

func (e execution) step(t *testing.T) stepDoc {
	t.Helper()
	steps := e.steps(t)
	require.Len(t, steps, 1)
	return steps[0]
}

// steps validates the JSON report and returns the steps of its only table.
func (e execution) steps(t *testing.T) []stepDoc {
	t.Helper()
	var doc struct {
		Tables []struct {
			Steps []stepDoc `json:"steps"`
		} `json:"tables"`
	}
	require.NoError(t, json.Unmarshal([]byte(e.stdout), &doc), "stdout is one JSON document: %s\nstderr: %s", e.stdout, e.stderr)
	require.Len(t, doc.Tables, 1)
	requireValidReport(t, e.stdout)
	return doc.Tables[0].Steps
}

// stepDoc holds the fields of a step's JSON report that tests check.
type stepDoc struct {
	TTL            *result.TTL    `json:"ttl"`
	Repair         *result.Repair `json:"repair"`
	Step           string         `json:"step"`
	Status         string         `json:"status"`
	Reason         string         `json:"reason"`
	SnapshotBefore *int64         `json:"snapshot_before"`
	SnapshotAfter  *int64         `json:"snapshot_after"`
	GroupsLeft     int            `json:"groups_left"`
	Kept           []string       `json:"kept_files"`
	Rewritten      struct {
		FilesIn  int   `json:"files_in"`
		FilesOut int   `json:"files_out"`
		RowsIn   int64 `json:"rows_in"`
		RowsOut  int64 `json:"rows_out"`
	} `json:"rewritten"`
	Failed  []planner.Skip `json:"failed"`
	Skipped []planner.Skip `json:"skipped"`
	Rounds  []struct {
		Parent   *int64 `json:"parent_snapshot"`
		Snapshot *int64 `json:"snapshot"`
		Found    bool   `json:"confirmed_by_reload"`

		Attempts int     `json:"commit_attempts"`
		Window   float64 `json:"commit_window_seconds"`
	} `json:"rounds"`
	OverlapBefore []sortorder.Depth `json:"overlap_before"`
	OverlapAfter  []sortorder.Depth `json:"overlap_after"`
	Plan          *result.Plan      `json:"plan"`
	Expire        *result.Expire    `json:"expire"`
	Manifests     *result.Manifests `json:"manifests"`
	Orphans       *result.Orphans   `json:"orphans"`
}

// fileCreator is the part of a FileIO that tests need to overwrite a file.
type fileCreator interface {
	Create(name string) (icebergio.FileWriter, error)
}

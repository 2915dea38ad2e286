package interop

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	icebergtable "github.com/apache/iceberg-go/table"
	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/catalog/registry"
	"compactor/internal/store"
	"compactor/internal/testing/testenv"
	"compactor/pkg/claim"
	"compactor/pkg/claim/claimtest"
)

func TestMain(m *testing.M) {
	testenv.Main(m)
}

// harness is a test's namespace in the lake, plus a private bucket for files outside the warehouse.
type harness struct {
	t            *testing.T
	lake         *testenv.Lake
	bucket       string
	claim        claim.Mode // ModeNone unless the test calls setClaimMode.
	db           *testenv.Database
	compactFlags []string // Extra compact flags, which select remote workers or the claim scope.
}

func newHarness(t *testing.T) *harness {
	t.Helper()
	h := &harness{t: t, lake: testenv.SharedLake(t), claim: claim.ModeNone}
	h.bucket = strings.ReplaceAll(h.lake.Namespace, "_", "-")

	_, err := s3Client(h.lake).CreateBucket(t.Context(), &s3.CreateBucketInput{Bucket: &h.bucket})
	require.NoError(t, err)

	h.run(python, fmt.Sprintf("catalog.create_namespace(%q)", h.lake.Namespace))
	return h
}

func s3Client(lake *testenv.Lake) *s3.Client {
	return s3.New(s3.Options{
		BaseEndpoint: aws.String(lake.S3Endpoint), Region: lake.Region, UsePathStyle: true,
		Credentials: credentials.NewStaticCredentialsProvider(lake.AccessKey, lake.SecretKey, ""),
	})
}

// setClaimMode makes compactor acquire claims in the given mode, in a new database.
func (h *harness) setClaimMode(mode claim.Mode) {
	h.t.Helper()
	h.claim = mode
	if mode != claim.ModeNone {
		h.db = testenv.Postgres(h.t)
	}

	switch mode {
	case claim.ModeColdFront:
		claimtest.InstallColdFront(h.t, h.db.DSN)
	case claim.ModeBakery:
		claimtest.InstallBakery(h.t, h.db.DSN)
	}
}

// table returns the qualified name of a table.
func (h *harness) table(name string) string { return h.lake.Namespace + "." + name }

// dataPath returns a location for the table's files in the private bucket.
func (h *harness) dataPath(name string) string { return "s3://" + h.bucket + "/" + name }

// run executes Python source in an engine and requires it to succeed.
func (h *harness) run(e *engine, source string) {
	h.t.Helper()
	require.NoError(h.t, e.eval(h.t, source, nil), source)
}

// duck runs statements in DuckDB. {t} stands for the table.
func (h *harness) duck(table string, statements ...string) {
	h.t.Helper()
	for _, s := range statements {
		s = strings.ReplaceAll(s, "{t}", "lake."+h.table(table))
		h.run(python, fmt.Sprintf("duck.execute(%q)", s))
	}
}

// load reads the table with iceberg-go.
func (h *harness) load(name string) *icebergtable.Table {
	h.t.Helper()
	tbl, err := h.catalog().LoadTable(context.Background(), icebergtable.Identifier{h.lake.Namespace, name})
	require.NoError(h.t, err)
	return tbl
}

func (h *harness) catalog() *catalog.Catalog {
	h.t.Helper()
	cat, err := registry.Open(context.Background(), catalog.Options{
		Catalog: catalog.Settings{
			Type: "rest", Name: "test", URI: h.lake.CatalogURI, Warehouse: h.lake.Warehouse,
			Credential: h.lake.CatalogCredential(),
		},
		Storage: h.storeOptions(),
	})
	require.NoError(h.t, err)
	h.t.Cleanup(func() { require.NoError(h.t, cat.Close()) })
	return cat
}

func (h *harness) storeOptions() store.Options {
	return store.Options{S3: store.S3Options{
		Endpoint: h.lake.S3Endpoint, Region: h.lake.Region,
		AccessKeyID: h.lake.AccessKey, SecretAccessKey: h.lake.SecretKey, URLStyle: store.StylePath,
	}}
}

// round is the part of the JSON report that covers the work done under a single claim.
type round struct {
	Committed bool    `json:"committed"`
	Attempts  int     `json:"commit_attempts"`
	Window    float64 `json:"commit_window_seconds"`
}

// step is a step of the JSON report.
type step struct {
	Step      string `json:"step"`
	Status    string `json:"status"`
	Reason    string `json:"reason"`
	Rewritten struct {
		FilesIn  int `json:"files_in"`
		FilesOut int `json:"files_out"`
	} `json:"rewritten"`
	Pages struct {
		Copied    int64          `json:"bytes_copied"`
		NotCopied map[string]int `json:"not_copied"`
	} `json:"pages"`
	Foreign []struct{} `json:"foreign_commits"`
	Rounds  []round    `json:"rounds"`
}

// compactor runs a command on a table and returns its exit code, steps and log.
func (h *harness) compactor(table, command string, flags ...string) (code int, steps []step, log string) {
	h.t.Helper()
	return h.runJSON(h.command(command, append(flags, "--output", "json", h.table(table))...))
}

// compactThenRun is a `compactor run` whose compaction takes the flags of the compact command.
func (h *harness) compactThenRun(table string, flags ...string) (code int, steps []step, log string) {
	h.t.Helper()
	code, steps, log = h.compactor(table, "compact", flags...)
	if code != 0 {
		return code, steps, log
	}

	cmd := h.command("run", "--output", "json", h.table(table))
	cmd.Env = append(cmd.Env, "COMPACTOR_DEFAULTS_COMPACT_ENABLED=false")
	code, rest, runLog := h.runJSON(cmd)
	require.NotEmpty(h.t, rest, runLog)
	return code, append(steps, rest[1:]...), log + runLog
}

// command returns an unstarted compactor command that is configured for the lake.
func (h *harness) command(command string, args ...string) *exec.Cmd {
	h.t.Helper()
	testenv.AwaitStoreClock(args)

	cmd := exec.Command(testenv.CompactorBinary(h.t), append([]string{
		command, "--claim-mode", string(h.claim), "--catalog-type", "rest", "--catalog-uri", h.lake.CatalogURI,
		"--warehouse", h.lake.Warehouse, "--s3-endpoint", h.lake.S3Endpoint, "--s3-region", h.lake.Region, "--s3-url-style", "path",
	}, args...)...)
	cmd.Env = append(os.Environ(),
		"GOGC=300", // Most of these runs are short, and much of their time is the start of the process.
		"COMPACTOR_CATALOG_CREDENTIAL="+h.lake.CatalogCredential(),
		"COMPACTOR_DEFAULTS_EXPIRE_LOCATIONS="+h.dataPath(""),
		"COMPACTOR_STORAGE_S3_ACCESS_KEY_ID="+h.lake.AccessKey, "COMPACTOR_STORAGE_S3_SECRET_ACCESS_KEY="+h.lake.SecretKey)
	if h.db != nil {
		cmd.Env = append(cmd.Env, "COMPACTOR_CLAIM_POSTGRES="+h.db.DSN)
	}
	return cmd
}

// runJSON runs a command and parses its JSON report, which must cover exactly one table.
func (h *harness) runJSON(cmd *exec.Cmd) (code int, steps []step, log string) {
	h.t.Helper()
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	_ = cmd.Run() // The caller checks the exit code.

	var doc struct {
		Tables []struct {
			Steps []step `json:"steps"`
		} `json:"tables"`
	}
	require.NoError(h.t, json.Unmarshal(stdout.Bytes(), &doc), "stdout %s\nstderr %s", &stdout, &stderr)
	require.Len(h.t, doc.Tables, 1, "stdout %s\nstderr %s", &stdout, &stderr)
	return cmd.ProcessState.ExitCode(), doc.Tables[0].Steps, stderr.String()
}

// scanResult holds the rows that a reader returned for a filter.
type scanResult struct {
	reader reader
	where  string
	rows   []string
}

// scan reads the table with every reader, first unfiltered and then with each condition.
func (h *harness) scan(table string, readers []reader, conditions ...string) []scanResult {
	h.t.Helper()
	var out []scanResult
	for _, r := range readers {
		for _, where := range append([]string{""}, conditions...) {
			rows, err := r.rows(h.t, h.table(table), where)
			require.NoError(h.t, err)
			out = append(out, scanResult{r, where, rows})
		}
	}
	return out
}

// maintain rewrites the whole table and checks that every reader returns the same rows as
// before.
func (h *harness) maintain(table string, readers []reader, conditions ...string) []step {
	h.t.Helper()
	before := h.scan(table, readers, conditions...)
	for _, s := range before {
		require.NotEmpty(h.t, s.rows, "the condition must match at least one row: %s", s.where)
	}

	h.requireIntact(table)
	code, steps, log := h.compactThenRun(table, "--rewrite-all", "--verify")
	require.Zero(h.t, code, "%+v\n%s", steps, log)
	require.Equal(h.t, "done", steps[0].Status, steps[0].Reason)
	h.requireIntact(table)

	for i, s := range h.scan(table, readers, conditions...) {
		assert.Equal(h.t, before[i].rows, s.rows, "%s where %q", s.reader.name, s.where)
	}
	return steps
}

package runner_test

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/result"
	"compactor/internal/runner"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

func TestMain(m *testing.M) { steptest.Main(m) }

// A file with fullRows rows has the right size for a hintedTable.
const (
	fullRows    = 150
	minFileSize = "5000"
)

// hintedTable is a table whose scheduled runs skip even small manifests.
type hintedTable struct {
	*steptest.Fixture

	hintPath string
}

func newHintedTable(t *testing.T, o steptest.Options, version int, isPartitioned bool) hintedTable {
	f := steptest.New(t, o)
	if isPartitioned {
		f.CreatePartitioned(version)
	} else {
		f.CreateTable(f.Ident, steptest.WithProps(table.PropertyFormatVersion, strconv.Itoa(version)))
	}
	maps.Copy(f.Settings, map[string]string{
		"defaults.compact.min_file_size": minFileSize, "defaults.compact.min_input_files": "3", "defaults.expire.older_than": "3d",
	})
	return hintedTable{f, strings.TrimPrefix(f.Load().Location(), "file://") + "/_compactor/hint.json"}
}

func scheduled() maintenance.Step {
	return steptest.Tuned(maintenance.CompactOptions{}, func(o *snapshot.ColdOptions) { o.CheapEntries = 0 })
}

func (h hintedTable) run() map[string]result.Step {
	h.T.Helper()
	steps, err := h.Run(scheduled())
	require.NoError(h.T, err)
	return steps
}

// write writes a file with n consecutive IDs and incompressible values. Each thousand of IDs is in one partition.
func (h hintedTable) write(first, n int) iceberg.DataFile {
	var rows []string
	for id := first; id < first+n; id++ {
		rows = append(rows, fmt.Sprintf(`{"id":%d,"s":"%x","p":"%d"}`, id, sha256.Sum256(fmt.Append(nil, id, n)), first/1000%2))
	}
	return tabletest.WriteFile(h.T, h.Load(), "["+strings.Join(rows, ",")+"]")
}

// keys is like write, but returns an equality delete file.
func (h hintedTable) keys(first, n int) iceberg.DataFile {
	df := h.write(first, n)
	b, err := iceberg.NewDataFileBuilder(h.Load().Spec(), iceberg.EntryContentEqDeletes, df.FilePath(), iceberg.ParquetFile,
		df.Partition(), nil, nil, df.Count(), df.FileSizeBytes())
	require.NoError(h.T, err)
	b.NullValueCounts(df.NullValueCounts()).LowerBoundValues(df.LowerBoundValues()).UpperBoundValues(df.UpperBoundValues())
	return b.EqualityFieldIDs([]int{1}).Build()
}

// commit adds data and delete files with iceberg-go.
func (h hintedTable) commit(files ...iceberg.DataFile) {
	tx := h.Load().NewTransaction()
	delta := tx.NewRowDelta(nil)
	for _, df := range files {
		if df.ContentType() == iceberg.EntryContentData {
			delta.AddRows(df)
		} else {
			delta.AddDeletes(df)
		}
	}
	require.NoError(h.T, delta.Commit(h.T.Context()))
	_, err := tx.Commit(h.T.Context())
	require.NoError(h.T, err)
}

func (h hintedTable) fullFiles(n int) (files []iceberg.DataFile) {
	for i := range n {
		files = append(files, h.write(1000*i, fullRows))
	}
	return files
}

func (h hintedTable) appendSmallFiles(first int) {
	h.commit(h.write(first, 1), h.write(first+1, 1), h.write(first+2, 1))
}

// editFile replaces the matches of a pattern in a file, if the file exists.
func (h hintedTable) editFile(path, pattern string, replace func(string) string) {
	if data, err := os.ReadFile(path); err == nil {
		require.NoError(h.T, os.WriteFile(path, []byte(regexp.MustCompile(pattern).ReplaceAllStringFunc(string(data), replace)), 0o600))
	}
}

// ageHint makes the runs in the hint older, or newer for a negative duration.
func (h hintedTable) ageHint(d time.Duration) {
	h.editFile(h.hintPath, `"(since|ran_at)":"[^"]*`, func(field string) string {
		name, value, _ := strings.Cut(field, `:"`)
		at, _ := time.Parse(time.RFC3339, value)
		return name + `:"` + at.Add(-d).Format(time.RFC3339Nano)
	})
}

// ageTable makes all snapshots older.
func (h hintedTable) ageTable(d time.Duration) {
	h.editFile(strings.TrimPrefix(h.Load().MetadataLocation(), "file://"), `"timestamp-ms": ?\d+`, func(field string) string {
		name, value, _ := strings.Cut(field, ":")
		at, _ := strconv.ParseInt(strings.TrimSpace(value), 10, 64)
		return fmt.Sprint(name, ":", at-d.Milliseconds())
	})
}

// editHint changes the entries of the steps, if the hint is valid.
func (h hintedTable) editHint(change func(step map[string]any)) {
	var hint struct {
		WrittenAt string                    `json:"written_at"`
		Steps     map[string]map[string]any `json:"steps"`
	}
	data, _ := os.ReadFile(h.hintPath)
	decoder := json.NewDecoder(bytes.NewReader(data))
	decoder.UseNumber()
	if decoder.Decode(&hint) != nil {
		return
	}
	for _, step := range hint.Steps {
		change(step)
	}
	data, err := json.Marshal(hint)
	require.NoError(h.T, err)
	require.NoError(h.T, os.WriteFile(h.hintPath, data, 0o600))
}

// wait lets time pass for the table and its hint, which stays valid for the table's version if it was.
func (h hintedTable) wait(d time.Duration) {
	before := runner.VersionDigest(h.Load())
	h.ageTable(d)
	h.ageHint(d)
	after := runner.VersionDigest(h.Load())
	h.editFile(h.hintPath, before, func(string) string { return after })
}

// forgeCold makes the hint claim that the chosen manifests are cold, and that all deletes have been planned.
func (h hintedTable) forgeCold(choose func(iceberg.ManifestFile) bool) {
	tbl := h.Load()
	_, manifests, err := manifest.OpenSnapshot(h.T.Context(), tbl, tbl.CurrentSnapshot())
	require.NoError(h.T, err)
	all, _, err := snapshot.FindCold(h.T.Context(), tbl, snapshot.ColdOptions{Sequence: math.MaxInt32})
	require.NoError(h.T, err)
	cold := all.Without(slices.DeleteFunc(manifests, choose))
	h.editHint(func(step map[string]any) { step["cold"] = cold })
}

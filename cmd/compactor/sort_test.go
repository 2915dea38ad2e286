package main

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/iceberg-go"
	icebergcatalog "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/sortorder"
	"compactor/internal/outcome"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

func idDescending(t *testing.T) table.SortOrder {
	t.Helper()
	order, err := table.NewSortOrder(1, []table.SortField{{
		SourceIDs: []int{1}, Transform: iceberg.IdentityTransform{}, Direction: table.SortDESC, NullOrder: table.NullsLast,
	}})
	require.NoError(t, err)
	return order
}

// For a table with a sort order, the dry run reports the order, compaction sorts the rows, inspect
// reports the files as sorted, and a second run has nothing to do.
func TestSort_UsesTableSortOrder(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	tbl := tabletest.AppendFilesInOneCommit(t, f.create(icebergcatalog.WithSortOrder(idDescending(t))), 6, 10)
	tabletest.AppendFilesInOneCommit(t, tbl, 6, 10)
	rows := tabletest.Rows(t, f.load())
	sortedBy := func(r execution) string {
		var doc struct {
			Tables []struct {
				Steps []struct {
					SortedBy string `json:"sorted_by"`
				} `json:"steps"`
			} `json:"tables"`
		}
		require.NoError(t, json.Unmarshal([]byte(r.stdout), &doc), r.stdout)
		return doc.Tables[0].Steps[0].SortedBy
	}

	r := f.compact("--dry-run")
	require.Equal(t, 0, r.code, r.stderr)
	require.Equal(t, "id desc nulls last", sortedBy(r))
	r = f.compactor("compact", "--config", f.config, "--dry-run", f.name())
	require.Regexp(t, "sorted by +id desc nulls last", r.stdout)

	r = f.compact("--verify")
	require.Equal(t, 0, r.code, r.stderr)
	require.Equal(t, "id desc nulls last", sortedBy(r))
	step := r.step(t)
	require.Equal(t, [][]int{{2}, {1}}, [][]int{maxDepths(step.OverlapBefore), maxDepths(step.OverlapAfter)})
	require.Len(t, tabletest.Files(t, f.load()), 1)
	require.Equal(t, rows, tabletest.Rows(t, f.load()))

	r = f.compactor("inspect", "-v", "--config", f.config, f.name())
	require.Contains(t, r.stdout, "1 of 1 file sorted")
	require.Contains(t, r.stdout, "a lookup by id desc nulls last reads 1.0 files on average, and 1 at most")

	r = f.compact()
	require.Equal(t, 0, r.code, r.stderr)
	require.EqualValues(t, outcome.NothingToDo, r.step(t).Status)
	require.Equal(t, 1, len(tabletest.Files(t, f.load())))
}

func maxDepths(list []sortorder.Depth) (maxima []int) {
	for _, d := range list {
		maxima = append(maxima, d.Max)
	}
	return maxima
}

// Invalid flags are usage errors. A table that lacks a required sort order is skipped.
func TestSort_Flags(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	tabletest.AppendFilesInOneCommit(t, f.create(), 6, 2)
	file := filepath.Join(t.TempDir(), "file")
	require.NoError(t, os.WriteFile(file, nil, 0o600))

	for _, c := range []struct {
		flags      []string
		code       int
		wantOutput string
	}{
		{[]string{"--strategy", "spiral"}, 2, "auto"},
		{[]string{"--strategy", "zorder"}, 2, "--cluster-by"},
		{[]string{"--strategy", "binpack", "--cluster-by", "id"}, 2, "cannot be combined with"},
		{[]string{"--sort-order", "id", "--cluster-by", "id"}, 2, "cannot be combined with"},
		{[]string{"--strategy", "binpack", "--sort-order", "id"}, 2, "cannot be combined with"},
		{[]string{"--sort-order", ""}, 2, "empty value"},
		{[]string{"--temp-dir", "/no/such/dir"}, 2, "/no/such/dir"},
		{[]string{"--temp-dir", file}, 2, "not a directory"},
		{[]string{"--strategy", "sort"}, 3, "no sort order"},
		{[]string{"--cluster-by", "nope"}, 2, "no column nope"},
		{[]string{"--where", "nope = 1"}, 2, "no column nope"},
		{[]string{"--where", "id ="}, 2, "character 5"},
		{[]string{"--cluster-by", "id, s", "--where", "id > 1", "--dry-run"}, 0, "would rewrite"},
		{[]string{"--sort-order", "nope"}, 2, "no column nope"},
		{[]string{"--sort-order", "id sideways"}, 2, "sideways"},
		{[]string{"--strategy", "sort", "--sort-order", "bucket(4, id), id desc", "--dry-run"}, 0, "would rewrite"},
		{[]string{"--strategy", "binpack", "--dry-run"}, 0, "would rewrite"},
	} {
		r := f.compact(c.flags...)
		require.Equal(t, c.code, r.code, "%v: %s%s", c.flags, r.stdout, r.stderr)
		require.Contains(t, r.stdout+r.stderr, strings.ReplaceAll(c.wantOutput, `"`, map[bool]string{true: `\"`, false: `"`}[strings.HasPrefix(r.stdout, "{")]), "%v", c.flags)
	}
}

// Sorting more data than fits in memory stays within 1.3 times --memory. No spill files remain
// after SIGKILL, SIGTERM or a normal exit.
func TestSort_SpillsToDisk(t *testing.T) {
	testenv.Integration(t)
	f := newFixture(t)
	sc := iceberg.NewSchema(0,
		iceberg.NestedField{ID: 1, Name: "id", Type: iceberg.PrimitiveTypes.Int64},
		iceberg.NestedField{ID: 2, Name: "b", Type: iceberg.PrimitiveTypes.Binary},
	)
	tabletest.Create(storetest.Context(context.Background(), f.directCatalog.Store()), t, f.directCatalog.Client(), f.ident, sc,
		props("write.parquet.compression-codec", "uncompressed", "coldfront.sort-key", "b"))

	const files, rows = 14, 16 << 10
	raw := make([]byte, 2<<20)
	_, err := rand.Read(raw)
	require.NoError(t, err)
	addFiles(t, f.load(), files, func(b *array.RecordBuilder) {
		for i := range rows {
			b.Field(0).(*array.Int64Builder).Append(int64(i))
			b.Field(1).(*array.BinaryBuilder).Append(raw[i*61 : i*61+1<<10])
		}
	})

	dir := t.TempDir()
	args := f.compactArgs("--memory", "256MiB", "--max-hold", "0", "--temp-dir", dir, "--log-level", "debug")
	before := f.dataObjects()
	bin := testenv.CompactorBinary(t)

	for _, signal := range []syscall.Signal{syscall.SIGKILL, syscall.SIGTERM} {
		p := f.startBinary(bin, args...)
		p.waitForSpill(dir)
		require.NoError(t, p.cmd.Process.Signal(signal))
		code := p.wait(2 * time.Minute)
		entries, err := os.ReadDir(dir)
		require.NoError(t, err)
		require.Empty(t, entries, "after %s", signal)
		require.Zero(t, f.commitCount())
		if signal == syscall.SIGTERM {
			require.Equal(t, 143, code, p.stderr)
			require.Equal(t, before, f.dataObjects())
		}
	}

	diskFull := f.startBinary("sh", append([]string{"-c", `ulimit -f 1000 && exec "$0" "$@"`, bin}, args...)...).result(10 * time.Minute)
	require.Equal(t, 1, diskFull.code, "unexpected result with a full disk: %s", diskFull.stderr)
	require.Contains(t, diskFull.stdout, "temporary files in "+dir)
	require.Contains(t, diskFull.stdout, "--temp-dir")
	require.Equal(t, before, f.dataObjects())

	volumeFull := f.startBinary("env", append([]string{"COMPACTOR_TEMP_SIZE=1MiB", bin}, args...)...).result(10 * time.Minute)
	require.Equal(t, 1, volumeFull.code, volumeFull.stderr)
	require.Contains(t, volumeFull.stdout, "need more than COMPACTOR_TEMP_SIZE")
	require.Equal(t, before, f.dataObjects())

	p := f.startBinary(bin, args...)
	peak := p.waitPeakRSS(10 * time.Minute)
	require.Equal(t, 0, p.code, p.stderr)
	t.Logf("peak %d MiB", peak>>20)
	require.Less(t, peak, int64(256<<20*13/10))
	require.Contains(t, p.stderr.String(), "sort spilled to temporary files")
	require.Equal(t, int64(files*rows), rowCount(t, f.load()))
	entries, err := os.ReadDir(dir)
	require.NoError(t, err)
	require.Empty(t, entries)
}

// waitForSpill waits until the process has an unlinked file open in dir. compactor unlinks spill
// files immediately after creating them.
func (p *process) waitForSpill(dir string) {
	p.t.Helper()
	testenv.RequireLinux(p.t, "/proc")
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	deadline := time.After(5 * time.Minute)
	for {
		select {
		case <-p.done:
			p.t.Fatalf("compactor exited before spilling: %s", p.stderr)
		case <-deadline:
			p.t.Fatalf("timed out waiting for compactor to spill: %s", p.stderr)
		case <-tick.C:
		}

		open, err := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", p.cmd.Process.Pid))
		require.NoError(p.t, err)
		for _, fd := range open {
			if target, err := os.Readlink(fd); err == nil && strings.HasPrefix(target, dir) && strings.HasSuffix(target, " (deleted)") {
				return
			}
		}
	}
}

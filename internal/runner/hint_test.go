package runner_test

import (
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/manifest"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/runner"
	"compactor/internal/step/compact"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
	"compactor/pkg/maintenance"
)

// newIdleTable returns a table with cold manifests, on which every step has just found nothing to do.
func newIdleTable(t *testing.T, o steptest.Options) hintedTable {
	h := newHintedTable(t, o, 2, false)
	h.Settings["defaults.expire.enabled"] = "true"
	h.Settings["defaults.orphans.enabled"] = "true"
	h.commit(h.fullFiles(40)...)
	h.run()
	return h
}

func TestHint_UnchangedTableCostsTwoRequests(t *testing.T) {
	t.Parallel()
	var calls []string
	h := newIdleTable(t, steptest.Options{Wrap: storetest.New(func(c storetest.Call) storetest.Fault {
		if c.Op != storetest.Read {
			calls = append(calls, path.Base(c.Path))
		}
		return storetest.Fault{}
	}).Wrap})

	calls = nil
	steps := h.run()
	require.Subset(t, []string{path.Base(h.Load().MetadataLocation()), "hint.json"}, calls)
	require.LessOrEqual(t, len(calls), 2)
	require.Equal(t, 40, steps[result.StepCompact].Before.Files)
	require.Equal(t, 1, steps[result.StepExpire].Expire.Retained)

	orphan := h.WriteOrphan(h.Load().Location(), "data/orphan.parquet", steptest.TenDays)
	_, err := h.Apply(maintenance.OrphanOptions{})
	require.NoError(t, err)
	require.NoFileExists(t, orphan, "an explicit step ignores the hint")
}

func TestHint_Expires(t *testing.T) {
	t.Parallel()
	h := newIdleTable(t, steptest.Options{})
	for name, change := range map[string]func(){
		"missing":                  func() { require.NoError(t, os.Remove(h.hintPath)) },
		"corrupt":                  func() { h.editFile(h.hintPath, `.{9}$`, func(string) string { return "" }) },
		"a named pipe":             func() { require.NoError(t, errors.Join(os.Remove(h.hintPath), syscall.Mkfifo(h.hintPath, 0o600))) },
		"wrong types":              func() { h.editHint(func(step map[string]any) { step["cold"] = 1 }) },
		"a day old":                func() { h.wait(21 * time.Hour) },
		"from the future":          func() { h.ageHint(-time.Hour) },
		"writer's clock was ahead": func() { h.SetAge(h.hintPath, 21*time.Hour) },
		"other policy": func() {
			h.Settings["defaults.compact.min_input_files"] = "4"
			h.Settings["defaults.orphans.older_than"] = "4d"
		},
	} {
		steps := h.run()
		require.Equal(t, result.TableUnchanged, steps[result.StepCompact].Code, name)
		require.Equal(t, result.SearchNotDue, steps[result.StepOrphans].Code, name)

		change()
		steps = h.run()
		require.Equal(t, result.NothingToCompact, steps[result.StepCompact].Code, name)
		require.Zero(t, steps[result.StepCompact].ManifestsSkipped, name)
		require.Equal(t, result.NoOrphans, steps[result.StepOrphans].Code, name)
	}
}

func TestHint_TimedWorkIsNotSkipped(t *testing.T) {
	t.Parallel()
	h := newIdleTable(t, steptest.Options{})
	h.Settings["defaults.expire.older_than"] = "1h"
	h.commit(h.write(500, 1), h.write(501, 1))
	h.run()
	h.wait(2 * time.Hour)
	require.Equal(t, outcome.Done, h.run()[result.StepExpire].Status)

	h.wait(28 * time.Hour)
	require.Equal(t, outcome.NothingToDo, h.run()[result.StepCompact].Status)
	h.wait(2 * time.Hour)
	require.Equal(t, 2, h.run()[result.StepCompact].Rewritten.FilesIn, "the partition has become quiet")
}

func TestHint_IsOptional(t *testing.T) {
	t.Parallel()
	h := newHintedTable(t, steptest.Options{}, 2, false)
	h.commit(h.fullFiles(2)...)
	_, err := h.Run(steptest.DryRun(scheduled(), true))
	require.NoError(t, err)
	require.NoFileExists(t, h.hintPath)

	require.NoError(t, os.WriteFile(filepath.Dir(h.hintPath), nil, 0o600))
	for range 2 {
		require.Equal(t, result.NothingToCompact, h.run()[result.StepCompact].Code)
	}
}

func TestHint_UnfinishedSearchIsRepeated(t *testing.T) {
	t.Parallel()
	h := newIdleTable(t, steptest.Options{})
	h.WriteOrphan(h.Load().Location(), "data/a.parquet", steptest.TenDays)
	h.WriteOrphan(h.Load().Location(), "data/b.parquet", steptest.TenDays)
	h.wait(21 * time.Hour)
	for _, want := range []result.Code{result.OrphansDeleted, result.OrphansDeleted, result.SearchNotDue} {
		steps, err := h.Run(steptest.Tuned(scheduled(), func(r *runner.Runner) { r.Budget.MaxDeletes = 1 }))
		require.NoError(t, err)
		require.Equal(t, want, steps[result.StepOrphans].Code)
	}
}

// beforeConversion returns a scheduled compaction in which equality deletes wait, as they do in a large table.
func beforeConversion() maintenance.Step {
	return steptest.Tuned(scheduled(), func(o *compact.Options) { o.Plan.ConvertDeletes = false })
}

func TestHint_ColdManifestsAreReadOnlyForAConversion(t *testing.T) {
	t.Parallel()
	opens := map[string]int{}
	h := newIdleTable(t, steptest.Options{Verify: true, Wrap: storetest.New(func(c storetest.Call) storetest.Fault {
		opens[c.Path]++
		return storetest.Fault{}
	}).Wrap})
	_, cold, err := manifest.OpenSnapshot(t.Context(), h.Load(), h.Load().CurrentSnapshot())
	require.NoError(t, err)
	for id := range 4 {
		h.commit(h.write(id, 1), h.keys(id, 1))
	}
	rows := tabletest.Rows(t, h.Load())

	clear(opens)
	steps, err := h.Run(beforeConversion())
	require.NoError(t, err)
	rep := steps[result.StepCompact]
	require.Zero(t, opens[cold[0].FilePath()])
	require.Equal(t, 44, rep.Before.Files)
	require.Equal(t, 4, rep.Rewritten.FilesIn)
	require.Equal(t, rows, tabletest.Rows(t, h.Load()))

	require.Equal(t, 4, h.run()[result.StepCompact].DeletesConverted)
	require.Equal(t, rows, tabletest.Rows(t, h.Load()))
}

func TestHint_ForgeryChangesNoRows(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	for name, isCold := range map[string]func(iceberg.ManifestFile) bool{
		"deletes":           manifest.HasDeletes,
		"data":              func(m iceberg.ManifestFile) bool { return !manifest.HasDeletes(m) },
		"data between keys": func(m iceberg.ManifestFile) bool { return !manifest.HasDeletes(m) && m.SequenceNum() > 1 },
	} {
		t.Run(name, func(t *testing.T) {
			h := newHintedTable(t, steptest.Options{}, 2, false)
			h.commit(h.fullFiles(1)...)
			h.run()
			for id := range 4 {
				h.commit(h.write(id, 2), h.keys(id, 2))
			}
			h.DeleteByPosition(3)
			rows := tabletest.Rows(t, h.Load())

			h.forgeCold(isCold)
			steps, err := h.Run(beforeConversion())
			require.NoError(t, err)
			require.Positive(t, steps[result.StepCompact].ManifestsSkipped)
			require.Equal(t, rows, tabletest.Rows(t, h.Load()))

			h.commit(h.keys(9, 1))
			rows = tabletest.Rows(t, h.Load())
			h.run()
			require.Equal(t, rows, tabletest.Rows(t, h.Load()))
		})
	}
}

func TestHint_DuplicateOfColdFileKeepsFailing(t *testing.T) {
	t.Parallel()
	h := newHintedTable(t, steptest.Options{}, 2, false)
	small := h.write(900, 1)
	h.commit(append(h.fullFiles(40), small)...)
	h.run()

	h.CommitUnchecked(nil, small)
	h.appendSmallFiles(500)
	for range 2 {
		_, err := h.Run(scheduled())
		require.ErrorIs(t, err, outcome.ErrBroken)
	}
}

func TestRun_KeepsSmallFilesInTheirOwnManifest(t *testing.T) {
	t.Parallel()
	h := newHintedTable(t, steptest.Options{}, 3, true)
	entries := func() (counts []int) {
		_, manifests, err := manifest.OpenSnapshot(t.Context(), h.Load(), h.Load().CurrentSnapshot())
		require.NoError(t, err)
		for _, m := range manifests {
			if n := manifest.CountEntries(m); n > 0 {
				counts = append(counts, n)
			}
		}
		return slices.Sorted(slices.Values(counts))
	}
	spec, small := h.Load().Spec(), h.write(0, 1)
	imaginary := func(commit int) (files []iceberg.DataFile) {
		for i := range 600 {
			b, err := iceberg.NewDataFileBuilder(spec, iceberg.EntryContentData, fmt.Sprint(small.FilePath(), commit, "-", i),
				iceberg.ParquetFile, small.Partition(), nil, nil, 1000, 512<<20)
			require.NoError(t, err)
			files = append(files, b.Build())
		}
		return files
	}

	h.commit(append(imaginary(1), small, h.write(1000, 1))...)
	h.appendSmallFiles(10)
	h.run()
	require.Equal(t, []int{1, 1, 600}, entries(), "after a compaction")

	for batch := range slices.Chunk(imaginary(2), 50) {
		h.commit(batch...)
	}
	require.Equal(t, outcome.Done, h.run()[result.StepManifests].Status)
	require.Equal(t, []int{2, 1200}, entries(), "after a merge")
	require.Equal(t, outcome.NothingToDo, h.run()[result.StepManifests].Status)
}

package compact_test

import (
	"fmt"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/outcome"
	"compactor/internal/step/compact"
	"compactor/internal/testing/oracle"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
	"compactor/pkg/maintenance"
	"compactor/pkg/rewrite"
)

// javaRace is a table of 20 rows whose first data file Iceberg Java rewrites, while compactor merges the files of upserts.
type javaRace struct {
	*steptest.Fixture

	java oracle.Upserted
}

func newJavaRace(t *testing.T, java *oracle.Java, version int, recordCount int64) javaRace {
	f := steptest.New(t, steptest.Options{})
	f.Settings["defaults.compact.min_file_size"] = fmt.Sprint(oldFileBytes)
	r := javaRace{Fixture: f, java: java.CreateUpserted(t, f.Dir, version, recordCount)}
	f.Ident = r.java.Name
	return r
}

// commitJava commits Java's rewrite, which must succeed and change no rows.
func (r javaRace) commitJava() {
	want := r.java.Values()
	require.NoError(r.T, r.java.CommitRewrite())
	require.Equal(r.T, want, r.java.Values())
}

// stopConversion makes the equality deletes stay, and keeps them from causing a rewrite of the first file.
func (r javaRace) stopConversion() maintenance.Step {
	return steptest.Tuned(maintenance.CompactOptions{RewriteDeletes: new(false)}, func(o *compact.Options) { o.Plan.DeleteRatioThreshold = 2 })
}

func (r javaRace) compact() { requireStatus(r.Fixture, r.stopConversion(), outcome.Done) }

func (r javaRace) publish() {
	tasks, err := r.Tasks(r.stopConversion())
	require.NoError(r.T, err)
	require.Len(r.T, tasks, 1)
	requireStatus(r.Fixture, maintenance.PublishOptions{Results: []maintenance.TaskResult{r.WorkOn(r.Load(), tasks[0])}}, outcome.Done)
}

func (r javaRace) rewriteWithPackage() {
	ctx := r.T.Context()
	plan, err := rewrite.NewPlan(ctx, r.java.Load(), rewrite.Options{TargetFileSize: 200 << 10, Where: "s = 'new'"})
	require.NoError(r.T, err)
	result, err := plan.Rewrite(ctx)
	require.NoError(r.T, err)
	defer result.Close()

	require.NoError(r.T, result.Check(ctx))
	staged, err := result.Stage(ctx, nil)
	require.NoError(r.T, err)
	r.CommitUpdates(staged.Updates...)
}

func TestAnchor_ProtectsRewriteByJava(t *testing.T) {
	java := oracle.Start(t)
	for name, maintain := range map[string]func(javaRace){
		"conversion is off": javaRace.compact,
		"publish":           javaRace.publish,
		"package rewrite":   javaRace.rewriteWithPackage,
		"batches": func(r javaRace) {
			requireStatus(r.Fixture, steptest.Tuned(r.stopConversion(), func(o *compact.Options) { o.Plan.BatchFiles = 10 }), outcome.Done)
		},
		"manifests are merged": func(r javaRace) {
			r.compact()
			r.java.MergeManifests()
			r.java.Upsert(8, 1)
			requireStatus(r.Fixture, maintenance.ManifestsOptions{}, outcome.Done)
		},
		"two compactions": func(r javaRace) {
			r.compact()
			r.java.Upsert(8, 8)
			r.compact()
		},
		"no outputs": func(r javaRace) {
			r.java.Delete(0, 8)
			r.compact()
		},
	} {
		for _, version := range testenv.Sample(t, 2, []int{2, 3}) {
			t.Run(fmt.Sprint(name, " in version ", version), func(t *testing.T) {
				r := newJavaRace(t, java, version, 20)
				r.java.StartRewrite()
				r.java.Upsert(0, 8)
				maintain(r)
				require.LessOrEqual(t, len(tabletest.Files(t, r.Load())), 4)
				r.commitJava()
			})
		}
	}

	t.Run("before the conversion", func(t *testing.T) {
		r := newJavaRace(t, java, 2, 20)
		r.java.StartRewrite()
		r.java.Upsert(0, 8)
		want := r.java.Values()
		require.Len(t, want, 20)
		commitOnce := sync.OnceFunc(r.commitJava)
		r.WrapRewriter = func(inner compact.Rewriter) compact.Rewriter { return hookedConverter{inner, commitOnce} }

		requireStatus(r.Fixture, maintenance.CompactOptions{}, outcome.Done)
		require.Equal(t, want, r.java.Values())
		require.Empty(t, anchorSequences(r.Fixture))
	})

	t.Run("the conversion of a large table waits", func(t *testing.T) {
		r := newJavaRace(t, java, 2, 300_000_000)
		r.java.StartRewrite()
		r.java.Upsert(0, 8)

		rep, err := r.Apply(maintenance.CompactOptions{})
		require.NoError(t, err)
		require.Equal(t, []int{8, 0}, []int{rep.Rewritten.FilesIn, rep.DeletesConverted})
		r.commitJava()
	})

	t.Run("Java rewrites the anchor", func(t *testing.T) {
		r := newJavaRace(t, java, 2, 20)
		r.java.Upsert(0, 8)
		r.compact()
		r.java.StartRewrite()
		r.java.Upsert(8, 1)
		r.commitJava()
		require.Empty(t, anchorSequences(r.Fixture))
	})

	t.Run("both rewrite the anchor", func(t *testing.T) {
		r := newJavaRace(t, java, 2, 20)
		r.java.Upsert(0, 8)
		r.compact()
		r.java.StartRewrite()
		r.java.Upsert(8, 8)
		r.compact()
		require.ErrorContains(t, r.java.CommitRewrite(), "Missing required files to delete")
		require.Len(t, r.java.Values(), 20)
	})
}

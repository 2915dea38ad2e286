package ttl

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/apache/iceberg-go"
	iceio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/commit"
	"compactor/internal/iceberg/history"
	"compactor/internal/outcome"
	"compactor/internal/result"
)

// overdueFiles counts the files whose rows should have been dropped over maxDelay ago.
type overdueFiles struct {
	files  int
	oldest period
}

// add counts a file whose rows end with p, if that is overdue.
func (o *overdueFiles) add(r rule, p period) {
	if !r.isOverdue(p) {
		return
	}
	o.files++
	if !o.oldest.endsBy(p.end) {
		o.oldest = p
	}
}

// obstacle is an error that keeps rows in a table until the operator acts.
type obstacle struct{ cause, fix string }

func (o obstacle) Error() string { return o.cause + "; " + o.fix }

// obstacleOf describes an error of the step. isObstacle is false for an error that may end by itself, such as an outage.
func obstacleOf(err error) (_ obstacle, isObstacle bool) {
	if o, isObstacle := errors.AsType[obstacle](err); isObstacle {
		return o, true
	}
	isLasting := errors.Is(err, outcome.ErrUsage) || errors.Is(err, outcome.ErrSkipped) || errors.Is(err, outcome.ErrBroken)
	if !isLasting {
		return obstacle{}, false
	}
	return obstacle{cause: outcome.Message(err), fix: "resolve that, or remove the ttl policy"}, true
}

// FindOverdue returns the rows that Run should have dropped over a week ago, by cause. A policy that does not fit the
// table is reported too, although its rows are unknown. FindOverdue changes nothing.
func FindOverdue(ctx context.Context, cfg commit.Config, tbl *table.Table, o Options) ([]result.Overdue, error) {
	s := newStep(cfg, tbl, o)
	err := s.replan(ctx, tbl)
	if errors.Is(err, outcome.ErrUsage) {
		return []result.Overdue{{Policy: result.StepTTL, Cause: outcome.Message(err), Fix: "correct that, or remove the ttl policy"}}, nil
	}
	if err != nil {
		return nil, err
	}

	why := obstacle{
		cause: "no run has dropped these partitions",
		fix:   "run " + s.committer.Command("run") + ", and check that your scheduled runs include the table",
	}
	if s.plan.overdue.files > 0 {
		_, err := s.check(ctx, tbl)
		if found, isObstacle := obstacleOf(err); isObstacle {
			why = found
		} else if err != nil {
			return nil, err
		}
	}

	kept, err := s.findKept(ctx)
	return append(s.describeUndropped(ctx, why), kept...), err
}

// describeUndropped describes the overdue files that the step could drop but for why.
func (s *step) describeUndropped(ctx context.Context, why obstacle) []result.Overdue {
	// Late rows are overdue as soon as they arrive. Where the policy is at work, the next run drops them.
	p := s.plan
	if p.overdue.files > 0 && p.late.files == p.overdue.files {
		hasDropped := slices.ContainsFunc(p.meta.Snapshots(), func(s table.Snapshot) bool { return history.DropsPartitions(&s) })
		if hasDropped || s.opts.HasRun(ctx) {
			return nil
		}
	}
	return s.describe(p.overdue, why)
}

func (s *step) describe(o overdueFiles, why obstacle) []result.Overdue {
	if o.files == 0 {
		return nil
	}
	r := s.plan.rule
	due := o.oldest.end.Add(r.now.Sub(r.cutoff)).UTC().Truncate(time.Second)
	return []result.Overdue{{Policy: result.StepTTL, Files: o.files, Since: due, Cause: why.cause, Fix: why.fix}}
}

// findKept describes the overdue files that the step never drops. It reads the manifests of their partition specs.
func (s *step) findKept(ctx context.Context) ([]result.Overdue, error) {
	p, c := s.plan, s.committer
	kinds := p.classify(p.manifests)
	repartition := "run " + c.Command("compact --rewrite-all") + ", and then " + c.Command("run")

	lacksTime := obstacle{cause: "they have an older partition spec, without the time in " + s.opts.columnName(), fix: repartition}
	hasLostTime := len(kinds.undated) > 0 && !p.rule.datesCurrentSpec(p.meta)
	if hasLostTime {
		lacksTime.cause = "the table is no longer partitioned by the time in " + s.opts.columnName()
		lacksTime.fix = "remove the ttl policy, or add the partition field again, " + repartition
	}

	// Compaction mixes old and new rows in the current spec, so that the upper bounds would never become old.
	undated, err := p.findOverdueByBounds(ctx, kinds.undated, hasLostTime)
	if err != nil {
		return nil, err
	}
	unwritable, err := p.findOverdueByBounds(ctx, kinds.unwritable, false)
	if err != nil {
		return nil, err
	}

	return slices.Concat(
		s.describe(undated, lacksTime),
		s.describe(unwritable, obstacle{cause: "compactor cannot write manifests for their partition spec", fix: "delete the old rows with a query engine"}),
		s.describe(p.overdueContradicted, obstacle{
			cause: "their partitions are old, but their statistics show newer rows",
			fix:   "run " + c.Command("check --read-data") + ", which names the files and their fix",
		}),
	), nil
}

// findOverdueByBounds counts the overdue files of manifests by their upper bounds, or by their lower bounds if usesLower is
// true. Rows without bounds are taken to be as old as the first file that has such rows.
func (p *plan) findOverdueByBounds(ctx context.Context, manifests []iceberg.ManifestFile, usesLower bool) (found overdueFiles, _ error) {
	var mu sync.Mutex
	var unbounded int
	var first iceberg.ManifestEntry
	err := p.reader.PathsOnly().All(ctx, manifests, func(_ int, e iceberg.ManifestEntry) {
		df := e.DataFile()
		lower, bound := p.rule.calendar.ofBounds(df)
		if usesLower {
			bound = lower
		}
		hasTimes := bound.isKnown || df.NullValueCounts()[p.rule.columns[0].ID] < df.Count()

		mu.Lock()
		defer mu.Unlock()
		found.add(p.rule, bound)
		if hasTimes && !bound.isKnown {
			unbounded++
			if first == nil || e.SequenceNum() < first.SequenceNum() {
				first = e
			}
		}
	})
	if err != nil || first == nil {
		return found, err
	}

	written, err := modTime(p.reader.Storage, first.DataFile().FilePath())
	if err != nil {
		return found, err
	}
	for range unbounded {
		found.add(p.rule, period{end: written, isKnown: !written.IsZero()})
	}
	return found, nil
}

func modTime(storage iceio.IO, path string) (_ time.Time, err error) {
	file, err := storage.Open(path)
	if err != nil {
		return time.Time{}, fmt.Errorf("find the age of a data file: %w", err)
	}
	defer func() { err = errors.Join(err, file.Close()) }()

	info, err := file.Stat()
	if err != nil {
		return time.Time{}, fmt.Errorf("find the age of a data file: %w", err)
	}
	return info.ModTime(), nil
}

package main

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"compactor/internal/catalog"
	"compactor/internal/iceberg/support"
	"compactor/internal/outcome"
	"compactor/internal/result"
)

// runIfApplicable runs a step. Unless the command names the step, a limitation of the table is
// reported without an error, because it would otherwise fail every scheduled run.
func (t target) runIfApplicable(ctx context.Context, st step) (result.Step, error) {
	t, err := t.onBranch(st.name)
	if err != nil {
		return t.rejectBranch(st.name, err)
	}
	if t.explicit {
		return deferOnMaxDuration(st.run(ctx, t))
	}

	// Every step reads manifests, and encrypted manifests would look corrupt.
	if limitation, reason := support.TableLimitation(t.table); limitation == outcome.LimitationEncryption {
		return result.Step{Step: st.name, Status: outcome.Skipped, Reason: reason, Limitation: limitation}, nil
	}

	rep, err := st.run(ctx, t)
	rep.Limitation = catalog.LimitationOf(err)
	outOfTime := errors.Is(err, errMaxDuration)
	if outOfTime {
		rep.Limitation = rep.SkipLimitation()
		rep, err = deferOnMaxDuration(rep, err)
	}
	if rep.Limitation == "" {
		return rep, err
	}

	switch {
	case slices.ContainsFunc(rep.Rounds, func(r result.Round) bool { return r.Committed }):
		rep.Status = outcome.Done // The limitation applies only to some of the table's files.
	case outOfTime:
		rep.Status = outcome.Deferred
	default:
		rep.Status = outcome.Skipped
	}

	if rep.Limitation == outcome.LimitationFileSystem { // iceberg-go's message is about its scheme registry.
		rep.Reason = "the table is on an unsupported file system: " + t.table.MetadataLocation()
	}
	rep.Reason = cmp.Or(rep.Reason, strings.TrimSuffix(err.Error(), ": "+outcome.ErrSkipped.Error()))
	return rep, nil
}

// skipUnloadable reports a step as skipped if a limitation caused loadErr and the job permits that.
func (j job) skipUnloadable(st step, loadErr error) (rep result.Step, skipped bool) {
	limitation := catalog.LimitationOf(loadErr)
	if j.explicit || limitation == "" {
		return rep, false
	}
	return result.Step{Step: st.name, Status: outcome.Skipped, Reason: loadErr.Error(), Limitation: limitation}, true
}

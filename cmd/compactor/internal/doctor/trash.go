package doctor

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"compactor/internal/config"
	"compactor/internal/gc"
	"compactor/internal/store"
	"compactor/internal/trash"
)

// checkTrash moves test objects to the probe's trash, restores them and purges their copies, as expire, orphans and
// restore do. It then says whether deletions can be undone.
func (p *probe) checkTrash(ctx context.Context) {
	// Two objects are deleted in a batch, which is another request than that for one.
	paths := []string{p.dir + "/first", p.dir + "/second"}
	stage := func(run func(context.Context, []string) error) error {
		ctx, cancel := p.withTimeout(ctx)
		defer cancel()
		return run(ctx, paths)
	}

	err := stage(p.moveToTrash)
	if errors.Is(err, trash.ErrUnavailable) {
		p.reportNoTrash(err)
		return
	}
	isRestored := p.record("trash", err, "test objects were moved to "+p.trash.Dir(),
		accessRemedy(err, "allow listing, reading, writing and deleting below "+p.location+"/_compactor/"))
	if isRestored {
		err = stage(p.restore)
		isRestored = p.record("restore", err, "the test objects are back, and their content matches",
			accessRemedy(err, "allow reading the trash (s3:GetObject, s3:GetObjectVersion) and writing the table (s3:PutObject)"))
	}
	if !isRestored {
		p.add(componentStore, "undo", Warning, "deletions could not be undone in this test", "do not enable expire or orphans until this probe passes")
		return
	}

	p.checkCopy(ctx, paths[0])
	err = stage(p.purge)
	p.record("purge", err, "the test objects were purged from the trash", accessRemedy(err, "allow deleting below "+p.location+"/_compactor/ (s3:DeleteObject)"))
	p.reportUndo(ctx)
}

func (p *probe) moveToTrash(ctx context.Context, paths []string) error {
	p.usedTrash = true
	if err := p.trash.Probe(ctx, false); err != nil {
		return err
	}

	files := p.files.WithContext(ctx)
	sizes := map[string]int64{}
	for _, path := range paths {
		if err := p.write(files, path); err != nil {
			return err
		}
		sizes[path] = int64(len(probeContent))
	}

	if failures := p.trash.Move(ctx, paths, sizes, trash.DefaultGracePeriod); len(failures) > 0 {
		return failures[0].Err
	}
	return errors.Join(confirmGone(files, paths[0]), confirmGone(files, paths[1]))
}

func (p *probe) restore(ctx context.Context, paths []string) error {
	found, err := p.trash.Find(ctx, paths)
	if err != nil {
		return err
	}

	for _, path := range paths {
		file, isFound := found[path]
		if !isFound {
			return fmt.Errorf("%s is missing from the listing of the trash", path)
		}
		if err := p.trash.Restore(ctx, file); err != nil {
			return err
		}
		content, err := p.files.WithContext(ctx).ReadFile(path)
		if err != nil {
			return err
		}
		if !bytes.Equal(content, []byte(probeContent)) {
			return fmt.Errorf("%s differs from what was moved to the trash", path)
		}
	}
	return nil
}

func (p *probe) purge(ctx context.Context, paths []string) error {
	var unlimited *gc.Budget
	rep, err := p.trash.Purge(ctx, trash.PurgeOptions{All: true, Budget: unlimited, IsReferenced: func(string) (bool, error) { return false, nil }})
	if err != nil {
		return err
	}

	left, err := p.trash.Find(ctx, paths)
	if err == nil && (len(left) > 0 || rep.Purged != len(paths)) {
		return fmt.Errorf("the store keeps the copies in %s", p.trash.Dir())
	}
	return err
}

// checkCopy reports whether compaction can copy row groups without downloading them. It works either way.
func (p *probe) checkCopy(ctx context.Context, path string) {
	ctx, cancel := p.withTimeout(ctx)
	defer cancel()

	message := "server-side copy is supported for row groups"
	if err := p.files.WithContext(ctx).CanCopy(path, path+"-copy"); err != nil {
		message = "compaction downloads row groups, because server-side copy is unavailable: " + err.Error()
	}
	p.add(componentStore, "copy", OK, message, "")
}

// policy returns the policy of the probed table, or the defaults if the probe is for a URI. isTrashExplicit reports
// whether the operator has set expire.use_trash.
func (p *probe) policy() (_ config.Policy, isTrashExplicit bool) {
	name, props := "", map[string]string(nil)
	if p.opts.Probe == ProbeTable {
		name, props = strings.Join(p.table.Identifier(), "."), p.table.Properties()
	}
	return p.cfg.PolicyFor(name, props), p.cfg.IsSet(name, props, "expire.use_trash")
}

// reportUndo says which deletions can be undone, given that the trash works.
func (p *probe) reportUndo(ctx context.Context) {
	policy, _ := p.policy()
	period := policy.Orphans.GracePeriod

	message := fmt.Sprintf("deletions can be undone for %s with compactor restore", period)
	switch {
	case period == 0:
		message = "deletions cannot be undone, because orphans.grace_period is 0"
	case !policy.Expire.UseTrash && !policy.Expire.KeepFiles:
		message = fmt.Sprintf("deletions by expire cannot be undone, because expire.use_trash is false; those by orphans can for %s", period)
	case p.isVersioned:
		message += "; " + p.describeVersions(ctx, time.Duration(period))
	}
	p.add(componentStore, "undo", OK, message, "")
}

// describeVersions says whether the trash of a versioned bucket copies the table's files, and what would save the copies.
func (p *probe) describeVersions(ctx context.Context, period time.Duration) string {
	ctx, cancel := p.withTimeout(ctx)
	defer cancel()

	const copies = "the bucket is versioned, but the trash copies files, because "
	switch err := p.trash.CheckVersions(ctx, []store.Object{{Path: p.location + "/data/"}, {Path: p.location + "/metadata/"}}, period); {
	case err == nil:
		return "the bucket is versioned and keeps noncurrent versions as long, so the trash needs no copies"
	case errors.Is(err, trash.ErrVersionsEndEarly):
		return copies + "noncurrent versions end sooner; to save the copies, keep noncurrent versions for the grace period"
	default:
		return copies + "its lifecycle rules cannot be read; to save the copies, allow s3:GetLifecycleConfiguration, " +
			"or state in storage.s3.version_retention how long the bucket keeps noncurrent versions"
	}
}

// reportNoTrash says what a run does, given that cause keeps it from using the trash.
func (p *probe) reportNoTrash(cause error) {
	policy, isTrashExplicit := p.policy()
	verdict, effect := Warning, "expire deletes files at once"
	switch {
	case policy.Orphans.GracePeriod == 0:
		verdict = OK
	case isTrashExplicit && policy.Expire.UseTrash:
		effect = "expire stops, because expire.use_trash is set"
	}

	remedy := "allow listing and writing below " + p.location + "/_compactor/; to keep files until then, set expire.use_trash: true"
	if errors.Is(cause, store.ErrListNotSigned) {
		remedy = store.ListNotSignedAdvice
	}
	p.add(componentStore, "undo", verdict, fmt.Sprintf("deletions cannot be undone, and %s: %v", effect, cause), remedy)
}

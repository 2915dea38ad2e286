package check

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/history"
)

const (
	// listsAhead is the number of manifest lists that are read concurrently.
	listsAhead = 16
	// memoryPerEntry gives the 40 bytes that are kept for each entry less than half of the memory.
	memoryPerEntry = 96
)

// manifestList holds the manifests of a snapshot, or the reason why they are unknown.
//
// The check does not share the walk over snapshots with package gc. It must continue past corrupt files,
// and must notice a file that a bug in that walk has left out.
type manifestList struct {
	snapshot  *table.Snapshot
	subject   Finding
	manifests []iceberg.ManifestFile
	findings  []Finding
}

// checkSnapshot returns the findings of a snapshot and records its verdict. It reuses the results
// for the manifests of the previous snapshot.
func (c *checker) checkSnapshot(ctx context.Context, list manifestList) ([]Finding, error) {
	var fresh []*manifestResult
	results := make(map[string]*manifestResult, len(list.manifests))
	for _, m := range list.manifests {
		path := m.FilePath()
		if results[path] = cmp.Or(results[path], c.manifests[path]); results[path] == nil {
			results[path] = &manifestResult{ManifestFile: m}
			fresh = append(fresh, results[path])
		}
	}
	c.manifests = results

	err := c.scanManifests(ctx, fresh)
	if err == nil {
		err = c.checkFiles(ctx, fresh)
	}
	if err != nil {
		c.manifests = nil
		return nil, err
	}

	findings := slices.Concat(list.findings, c.findDuplicates(ctx, list), c.findMisplacedDeletes(ctx, list))
	for _, m := range list.manifests {
		findings = append(findings, c.checkListRecord(m, results[m.FilePath()])...)
	}
	miscounted := slices.ContainsFunc(findings, func(f Finding) bool { return f.Kind == WrongCounts && f.Severity == Error })
	if len(list.findings) == 0 && !miscounted {
		findings = append(findings, c.auditList(list)...)
	}
	for _, path := range slices.Sorted(maps.Keys(results)) {
		findings = append(findings, results[path].findings...)
		if statusOf(results[path].findings) == Broken {
			c.brokenManifests[path] = true
		}
	}
	if err := c.checkLimits(); err != nil {
		findings, c.manifests = append(findings, list.subject.unchecked(err)), nil // The results are incomplete.
	}

	c.totals.Snapshots++
	c.verdicts[list.snapshot.SnapshotID] = statusOf(findings)
	return findings, nil
}

func (c *checker) checkSnapshots(ctx context.Context, selected []*table.Snapshot) (findingSet, error) {
	found := findingSet{}
	for i, list := range c.readLists(ctx, selected) {
		c.findings.Store(int64(len(found)))
		findings, err := c.checkSnapshot(ctx, list)
		if err != nil {
			return nil, err
		}
		found.add(i, findings)
	}
	return found, nil
}

// findIntact returns head or its newest intact ancestor. It returns nil if there is none, or if a
// newer snapshot could not be checked: a rollback would then discard more than necessary.
func (c *checker) findIntact(ctx context.Context, head int64, retained map[int64]*table.Snapshot) *Snapshot {
	if c.verdicts[head] == Intact {
		return c.describeSnapshot(head)
	}

	candidates := slices.DeleteFunc(slices.Collect(history.Ancestry(c.tbl.Metadata(), c.snapshots[head])), func(s *table.Snapshot) bool {
		return retained[s.SnapshotID] == nil || c.verdicts[s.SnapshotID] == Broken
	})
	for i, list := range c.readLists(ctx, candidates) {
		c.opts.Progress("finding an intact snapshot", i, len(candidates))
		id := list.snapshot.SnapshotID
		if slices.ContainsFunc(list.manifests, func(m iceberg.ManifestFile) bool { return c.brokenManifests[m.FilePath()] }) {
			c.verdicts[id] = Broken
			continue
		}

		c.findings.Store(0)
		if _, err := c.checkSnapshot(ctx, list); err != nil || c.verdicts[id] == Incomplete {
			break
		}
		if c.verdicts[id] == Intact {
			return c.describeSnapshot(id)
		}
	}
	return nil
}

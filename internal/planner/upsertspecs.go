package planner

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/branchview"
	"compactor/internal/iceberg/manifest"
)

// A running job keeps the partition spec that it started with, and its equality deletes apply only to
// files of that spec. If a compaction moved a row to the current spec, the next upsert would duplicate
// the row instead of replacing it. Such files are therefore rewritten within their own spec.

// DefaultStreamMaxAge is how long a streaming writer is expected to return after its last commit.
const DefaultStreamMaxAge = 30 * 24 * time.Hour

// maxUpsertsExamined bounds the manifest lists that are read to find concurrent upsert jobs.
const maxUpsertsExamined = 32

// findUpsertSpecs sets p.upsertSpecs. It reads nothing unless a previous, partitioned spec has data files.
func (p *Plan) findUpsertSpecs(ctx context.Context, tbl *table.Table, reader manifest.Reader, manifests []iceberg.ManifestFile) error {
	previous := map[int]bool{}
	for _, spec := range tbl.Metadata().PartitionSpecs() {
		previous[spec.ID()] = spec.ID() != p.specID && !spec.IsUnpartitioned()
	}
	hasFiles := slices.ContainsFunc(manifests, func(m iceberg.ManifestFile) bool {
		return previous[int(m.PartitionSpecID())] && (m.HasAddedFiles() || m.HasExistingFiles())
	})
	if !hasFiles || p.options.StreamMaxAge < 0 {
		return nil
	}

	upserts, err := reader.RecentUpserts(ctx, p.options.Now.Add(-p.options.StreamMaxAge).UnixMilli(), maxUpsertsExamined)
	if err != nil {
		return fmt.Errorf("find recent upserts: %w", err)
	}
	p.upsertSpecs = map[int]int64{}
	for i, u := range upserts {
		for _, spec := range u.Specs {
			if previous[spec] && !wasRestarted(upserts, i) {
				p.upsertSpecs[spec] = max(p.upsertSpecs[spec], u.TimestampMs)
			}
		}
	}
	return nil
}

// wasRestarted reports whether the writer of upserts[i] has since changed to other specs for good. If
// it had used those specs before as well, two jobs run concurrently. upserts are ordered newest first.
func wasRestarted(upserts []manifest.Upsert, i int) bool {
	if upserts[i].Writer == "" { // The later upserts may be another job's.
		return false
	}
	latest := upserts[slices.IndexFunc(upserts, func(u manifest.Upsert) bool { return u.Writer == upserts[i].Writer })]
	return !slices.ContainsFunc(upserts[i:], func(u manifest.Upsert) bool { return u.Writer == latest.Writer && slices.Equal(u.Specs, latest.Specs) })
}

// UpsertsUse reports whether a writer may still add equality deletes with a previous partition spec.
// The rows of that spec must stay in it.
func (p *Plan) UpsertsUse(specID int) bool {
	_, inUse := p.upsertSpecs[specID]
	return inUse
}

// StreamMaxAge returns the plan's Options.StreamMaxAge.
func (p *Plan) StreamMaxAge() time.Duration { return p.options.StreamMaxAge }

// noteUpsertSpec explains once why the files of a spec stay in it.
func (p *Plan) noteUpsertSpec(specID int) {
	last := time.UnixMilli(p.upsertSpecs[specID]).UTC()
	note := fmt.Sprintf("files stay in partition spec %d, because the equality deletes of a running upsert job would miss them in spec %d; "+
		"this ends when the job uses the new spec, or by %s if it commits nothing more; if the job has stopped, run compact with --stream-max-age 0s",
		specID, p.specID, last.Add(p.options.StreamMaxAge).Format(time.RFC3339))
	if !slices.Contains(p.Notes, note) {
		p.Notes = append(p.Notes, note)
	}
}

// lacksSourceColumn reports whether a column that spec partitions by has been dropped.
func lacksSourceColumn(spec iceberg.PartitionSpec, schema *iceberg.Schema) bool {
	for _, field := range spec.Fields() {
		if _, found := schema.FindFieldByID(field.SourceID()); !found {
			return true
		}
	}
	return false
}

// OutputTable returns tbl, or a view of it whose current partition spec is that of g's outputs. The
// view must not be committed.
func (g Group) OutputTable(tbl *table.Table) *table.Table {
	if !g.keepsSpec {
		return tbl
	}
	meta := withDefaultSpec{branchview.Main(tbl).Metadata(), g.SpecID}
	return branchview.Table(table.New(tbl.Identifier(), meta, tbl.MetadataLocation(), tbl.FS, nil), branchview.Name(tbl))
}

type withDefaultSpec struct {
	table.Metadata

	id int
}

func (m withDefaultSpec) DefaultPartitionSpec() int            { return m.id }
func (m withDefaultSpec) PartitionSpec() iceberg.PartitionSpec { return *m.PartitionSpecByID(m.id) }

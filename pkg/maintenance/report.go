package maintenance

import (
	"compactor/internal/engine"
	"compactor/internal/planner"
	"compactor/internal/result"
)

// updateSmallFiles updates SmallFilesLeft after a round. Outputs can be small too, if a partition
// holds little data.
func updateSmallFiles(s *result.Step, plan *planner.Plan, results []engine.Result) {
	if s.SmallFilesLeft == nil {
		return
	}
	left := *s.SmallFilesLeft
	for _, r := range results {
		left -= r.Group.SmallFiles
		for _, f := range r.Outputs {
			if plan.IsSmall(f.FileSizeBytes()) {
				left++
			}
		}
	}
	s.SmallFilesLeft = &left
}

// addEngines counts the results of a round by engine and reason.
func addEngines(s *result.Step, results []engine.Result) {
	for _, r := range results {
		pages := r.Engine.Pages
		s.AddEngine(result.EngineStats{
			Engine: r.Engine.Name, Reason: r.Engine.Reason, Groups: 1, Files: len(r.Group.Files), Bytes: r.BytesIn,
			PagesMoved: pages.Moved, PagesRecompressed: pages.Recompressed, PagesEncoded: pages.Encoded, ChunksConverted: pages.ChunksConverted,
			BytesMoved: pages.BytesMoved, BytesEncoded: pages.BytesEncoded, BytesCopied: pages.BytesCopied, NotCopied: r.Engine.NotCopied,
		})
	}
}

func changeOf(results []engine.Result) result.Change {
	var sum result.Change
	for _, r := range results {
		sum.Add(result.Change{
			FilesIn: len(r.Group.Files), FilesOut: len(r.Outputs),
			BytesIn: r.BytesIn, BytesOut: r.BytesOut,
			RowsIn: r.RowsIn, RowsDeleted: r.RowsDeleted, RowsOut: r.RowsOut,
			RowCountVerified: true, // Only results that passed engine.Rewriter.Check are committed.
		})
	}
	return sum
}

// maxListedFiles is the number of files after which a report stops listing the groups of batches.
const maxListedFiles = 10_000

func addGroups(r *result.Plan, p *planner.Plan) {
	for _, g := range p.Groups {
		full := p.IsBatch() && r.Total.Files >= maxListedFiles
		r.Total.Groups++
		r.Total.Files += len(g.Files)
		r.Total.Bytes += g.Bytes
		r.Total.Outputs += g.Outputs
		if full {
			continue
		}

		gp := result.GroupPlan{ID: g.ID, SpecID: g.SpecID, Partition: g.Partition, Bytes: g.Bytes, Rows: g.Rows, Outputs: g.Outputs}
		for _, f := range g.Files {
			gp.Files = append(gp.Files, f.Data.FilePath())
		}
		r.Groups = append(r.Groups, gp)
	}
}

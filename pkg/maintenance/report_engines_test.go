package maintenance

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"compactor/internal/engine"
	"compactor/internal/parquet/column"
	"compactor/internal/planner"
)

func TestReport_GroupsEnginesByReason(t *testing.T) {
	spliced := func(pages column.Counts, files int) engine.Result {
		return engine.Result{
			Group: planner.Group{Files: make([]planner.File, files)}, BytesIn: int64(100 * files),
			Engine: engine.Engine{Name: engine.EngineSplice, Pages: pages, NotCopied: map[string]int{"rows were deleted": 1}},
		}
	}
	general := func(reason string) engine.Result {
		return engine.Result{Group: planner.Group{Files: make([]planner.File, 3)}, BytesIn: 70, Engine: engine.Engine{Name: engine.EngineGeneral, Reason: reason}}
	}

	var step StepReport
	step.addEngines([]engine.Result{
		spliced(column.Counts{Moved: 1000, Recompressed: 6, Encoded: 54, ChunksConverted: 7, BytesMoved: 3 << 20, BytesEncoded: 1 << 20, BytesCopied: 9 << 20}, 10),
		general("files of an old partition spec"),
	})
	step.addEngines([]engine.Result{
		general("unsupported or corrupt file"), spliced(column.Counts{Moved: 1, BytesMoved: 1 << 20}, 2), general("files of an old partition spec"), general(""),
	})

	assert.Equal(t, []EngineStats{
		{
			Engine: "splice", Groups: 2, Files: 12, Bytes: 1200,
			PagesMoved: 1001, PagesRecompressed: 6, PagesEncoded: 54, ChunksConverted: 7,
			BytesMoved: 4 << 20, BytesEncoded: 1 << 20, BytesCopied: 9 << 20, NotCopied: map[string]int{"rows were deleted": 2},
		},
		{Engine: "general", Reason: "files of an old partition spec", Groups: 2, Files: 6, Bytes: 140},
		{Engine: "general", Reason: "unsupported or corrupt file", Groups: 1, Files: 3, Bytes: 70},
		{Engine: "general", Groups: 1, Files: 3, Bytes: 70},
	}, step.Engines)

	var lines []string
	for _, u := range step.Engines {
		lines = append(lines, formatEngine(u))
	}
	assert.Equal(t, []string{
		"splice, 2 groups, 1,001 pages moved, 6 pages recompressed, " +
			"54 pages encoded, 7 column chunks converted, 4.0 MiB moved, 1.0 MiB encoded, " +
			"9.0 MiB copied server-side, no server-side copy: rows were deleted",
		"general, 2 groups, not spliced: files of an old partition spec",
		"general, 1 group, not spliced: unsupported or corrupt file",
		"general, 1 group",
	}, lines)
	assert.Equal(t, "splice, 1 group, 2 column chunks converted, 10 B encoded",
		formatEngine(EngineStats{Engine: "splice", Groups: 1, ChunksConverted: 2, BytesEncoded: 10}))
}

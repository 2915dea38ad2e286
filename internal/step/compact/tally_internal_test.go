package compact

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"compactor/internal/engine"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/parquet/column"
	"compactor/internal/planner"
	"compactor/internal/result"
)

func TestReport_GroupsEnginesByReason(t *testing.T) {
	spliced := func(pages column.Counts, files int) engine.Result {
		return engine.Result{
			Group: planner.Group{Files: make([]snapshot.File, files)}, BytesIn: int64(100 * files),
			Engine: engine.Engine{Name: engine.EngineSplice, Pages: pages, NotCopied: map[string]int{"rows were deleted": 1}},
		}
	}
	general := func(reason string) engine.Result {
		return engine.Result{Group: planner.Group{Files: make([]snapshot.File, 3)}, BytesIn: 70, Engine: engine.Engine{Name: engine.EngineGeneral, Reason: reason}}
	}

	var step result.Step
	addEngines(&step, []engine.Result{
		spliced(column.Counts{Moved: 1000, Recompressed: 6, Encoded: 54, ChunksConverted: 7, BytesMoved: 3 << 20, BytesEncoded: 1 << 20, BytesCopied: 9 << 20}, 10),
		general("files of an old partition spec"),
	})
	addEngines(&step, []engine.Result{
		general("unsupported or corrupt file"), spliced(column.Counts{Moved: 1, BytesMoved: 1 << 20}, 2), general("files of an old partition spec"), general(""),
	})

	assert.Equal(t, []result.EngineStats{
		{
			Engine: "splice", Groups: 2, Files: 12, Bytes: 1200,
			PagesMoved: 1001, PagesRecompressed: 6, PagesEncoded: 54, ChunksConverted: 7,
			BytesMoved: 4 << 20, BytesEncoded: 1 << 20, BytesCopied: 9 << 20, NotCopied: map[string]int{"rows were deleted": 2},
		},
		{Engine: "general", Reason: "files of an old partition spec", Groups: 2, Files: 6, Bytes: 140},
		{Engine: "general", Reason: "unsupported or corrupt file", Groups: 1, Files: 3, Bytes: 70},
		{Engine: "general", Groups: 1, Files: 3, Bytes: 70},
	}, step.Engines)

}

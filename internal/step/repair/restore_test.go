package repair

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"compactor/internal/check"
	"compactor/internal/trash"
)

func TestIsExactCopy(t *testing.T) {
	committed := time.Now()
	missing := func(engine string) check.Finding {
		return check.Finding{Kind: check.Missing, RecordedSize: 5, AddedBy: &check.Snapshot{Engine: engine, At: &committed}}
	}

	assert.True(t, isExactCopy(missing("spark"), trash.File{Bytes: 5}))
	assert.False(t, isExactCopy(missing("spark"), trash.File{Bytes: 4}))
	assert.True(t, isExactCopy(missing("flink"), trash.File{Bytes: 5, TrashedAt: committed.Add(time.Hour)}))
	assert.False(t, isExactCopy(missing("flink"), trash.File{Bytes: 5, TrashedAt: committed.Add(-time.Hour)}), "a repeated commit")
	assert.False(t, isExactCopy(missing("flink"), trash.File{Bytes: 5}), "an object version may belong to a repeated commit")
}

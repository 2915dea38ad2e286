package check

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestFix_CorruptStatisticsNeedReadData(t *testing.T) {
	r := Report{Table: "ns.t"}
	assert.Contains(t, r.fix(Finding{Kind: Corrupt, FileType: StatisticsFile}), "compactor repair ns.t --read-data")
	assert.NotContains(t, r.fix(Finding{Kind: Missing, FileType: StatisticsFile}), "--read-data")
}

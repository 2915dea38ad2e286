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

func TestFix_QuotesSQLNames(t *testing.T) {
	r, intact := Report{Table: `a.my-db."t.1"`}, &Snapshot{ID: 7}
	rollback := r.orRollBack(Ref{Name: "main", NewestIntact: intact})
	assert.Contains(t, rollback, "CALL system.rollback_to_snapshot('a.`my-db`.`t.1`', 7)")
	assert.Contains(t, rollback, `ALTER TABLE "a.my-db"."t.1" EXECUTE rollback_to_snapshot(7)`)
	assert.Contains(t, r.orRollBack(Ref{Name: "b-1", NewestIntact: intact}), "ALTER TABLE a.`my-db`.`t.1` REPLACE BRANCH `b-1` AS OF VERSION 7")
	assert.Contains(t, r.fix(Finding{Kind: StalePointer, File: "f"}), "register_table('a.`my-db`.`t.1`', 'f')")
}

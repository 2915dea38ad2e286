package check

import (
	"fmt"
	"slices"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog/ownership"
	"compactor/internal/textfmt"
)

// addFixes completes the findings of an otherwise complete report.
func (r *Report) addFixes() {
	for i, f := range r.Findings {
		r.Findings[i].Fix = r.fix(f)
		if f.MayHaveInputs() {
			f.isRewrite = false
			r.Findings[i].FixWithoutInputs = r.fix(f)
		}
	}
}

// fix tells the operator what to do about a finding. It offers nothing else while a fix is known to lose nothing.
func (r *Report) fix(f Finding) string {
	switch {
	case f.IsRestorable():
		return f.Copy.Action() + ", which loses nothing: " + r.command("repair")
	case f.Copy == nil && r.Copies.Err != nil:
		return r.fixOrRestore(f, "restore the file from a backup, a trash or an earlier object version")
	case f.Copy == nil:
		return r.fixOrRestore(f, "restore the file from a backup")
	}

	fix := r.fixOrRestore(f, "restore the file ("+f.Copy.Command+")")
	if endsWithLoss := f.Repairable && (f.Kind == Missing || f.ContradictsRows()); endsWithLoss && r.branchOf(f) != nil {
		fix += " --ignore-versions"
	}
	return fix
}

// branchOf returns the first branch whose head has a finding, or nil.
func (r *Report) branchOf(f Finding) *Ref {
	for i, ref := range r.Refs {
		if ref.IsBranch() && slices.Contains(f.Refs, ref.Name) {
			return &r.Refs[i]
		}
	}
	return nil
}

// fixOrRestore returns the choices for a finding that is not restorable. restore is the advice to restore the file by hand.
func (r *Report) fixOrRestore(f Finding, restore string) string {
	switch {
	case f.Kind == Unchecked:
		return "resolve the cause and check again; " + r.command("doctor") + " tests access to the table"
	case f.Kind == StalePointer && f.mayHaveFailed:
		return "if the commit failed, run " + ownership.DiscardCommand(r.commands, r.Table, f.File) + "; if the catalog lost it, " + r.repoint(f.File)
	case f.Kind == StalePointer:
		return "if writers use another name or catalog, use that entry; if the catalog lost commits, " + r.repointTo(f)
	case f.Kind == HistoryGap:
		return r.closeGap()
	case f.Kind == UnfinishedRepair:
		return r.command("repair")
	case f.Kind == SharedFiles:
		return ownership.SecondNameFix
	case f.Kind == SharedLocation:
		return "do not remove orphans from this table with other tools, or give the other table a directory of its own"
	case f.Kind == CopiedMetadata:
		return ownership.CopyFix
	case f.Kind == Unrewritable:
		return "rewrite the file's partition with a query engine, for example with Spark's rewrite_data_files"
	case f.Kind == MovedLocation:
		return r.moveBack(f)
	case f.Kind == MisplacedDelete && f.Severity == Warning:
		return "if deleted rows have returned, delete them again; otherwise no action is needed"
	case f.Kind == WrongTotals && f.Severity == Warning:
		return "if rows are missing, roll back before snapshots expire; otherwise no action is needed"
	case f.FileType == MetadataFile:
		return "check the storage endpoint, or " + restore
	case f.FileType == StatisticsFile && f.Kind == Corrupt:
		return restore + ", or remove it from the table: " + r.command("repair") + " --read-data"
	case f.FileType == StatisticsFile:
		return restore + ", or remove it from the table: " + r.command("repair")
	}

	if branch := r.branchOf(f); branch != nil {
		return r.fixOnBranch(f, *branch, restore)
	}

	discard := "drop any tags of the affected snapshots, and expire them once their retention has ended: " + r.command("expire")
	if f.HidesFiles() {
		discard = "drop any tags of the affected snapshots and expire them: " + r.command("repair") + expireBroken
	}
	if f.Kind == Missing || f.Kind == Corrupt {
		return restore + ", or " + discard
	}
	return discard
}

// fixOnBranch returns the fix for a finding in the head of a branch. restore is the advice to restore the file.
func (r *Report) fixOnBranch(f Finding, branch Ref, restore string) string {
	repair := r.repairCommand(branch)
	switch {
	case f.Kind == LostDelete:
		return r.fixLostDelete(f, branch)
	case f.Kind == WrongPartition:
		return "remove the file from the table and insert its rows with a query engine" + r.orRollBack(branch)
	case f.Kind == WrongIndex && f.reencodeFlags != "":
		return r.reencode(f, branch)
	case f.Kind == WrongIndex:
		return "rewrite the file's partition with a query engine, without a filter on other columns" + r.orRollBack(branch)
	case f.Kind == InvalidEntry, f.Kind == MisplacedDelete && !f.Repairable:
		return "restore the manifest " + f.Entries[0].Manifest + " if it was changed, or correct the entry with Iceberg's Java API" + r.orRollBack(branch)
	case f.Kind == WrongTotals:
		return "copy the lost rows from an earlier snapshot" + r.orRollBack(branch)
	case f.Kind == Corrupt && (f.isRewrite || f.isEmpty):
		return restore + ", or move it away and " + r.removeLostFile(f, branch)
	case f.Kind == Corrupt && (f.FileType == DataFile || len(f.Entries) > 0):
		return restore + ", or move it away and " + r.removeLostFile(f, branch) + r.orRollBack(branch)
	case f.FileType == Manifest && f.Kind == Missing && f.Repairable && !f.isRewrite && !f.isEmpty,
		f.FileType == DataFile && f.Kind == Missing && f.replacesFiles && !f.isRewrite:
		return restore + r.orRollBack(branch) + ", or " + r.removeLostFile(f, branch)
	case f.FileType == Manifest && f.Kind == Corrupt:
		return restore + r.orRollBack(branch) + ", or move it away and " + r.removeLostFile(f, branch)
	case f.Kind == Duplicate && !f.Repairable:
		return "overwrite the partition with the correct rows in a query engine, which removes all entries of the file"
	case f.FileType == ManifestList && branch.NewestIntact == nil:
		return restore + ", or copy the rows of the remaining data files into a new table, because there is no snapshot to roll back to"
	case !f.Repairable:
		return restore + r.orRollBack(branch)
	case f.Kind == Missing:
		return restore + ", or " + r.removeLostFile(f, branch)
	case f.Kind == Duplicate:
		return repair + " --drop-duplicate-files"
	case f.maybeOverwritten:
		return restore + ", or accept its current rows: " + repair + " --read-data"
	case f.HidesFiles() && f.needsData:
		return repair + " --read-data" + expireBroken
	case f.HidesFiles():
		return repair + expireBroken
	case f.needsData:
		return repair + " --read-data"
	default:
		return repair
	}
}

func (r *Report) fixLostDelete(f Finding, branch Ref) string {
	byHand := "list the rows with DuckDB: " + f.rowQuery + "; if that file is gone, " + r.command("restore") +
		" lists the trash, and otherwise only the writer knows the rows; " + r.acceptLostDeletes(branch)
	if f.mayHeal {
		return r.healLostDeletes(branch) + byHand
	}
	return byHand
}

// healLostDeletes returns the advice that precedes the steps for correcting the rows by hand.
func (r *Report) healLostDeletes(branch Ref) string {
	command := r.commandOnBranch("compact", branch)
	if branch.Name == table.MainBranch {
		command = "the next compactor run or " + command
	}
	return command + " deletes the rows that survived; only if that exits with code 6, "
}

func (r *Report) acceptLostDeletes(branch Ref) string {
	return "look up their keys in the table, delete the unwanted versions, check for new findings, and run " + r.repairCommand(branch) + " --accept-lost-deletes"
}

// removeLostFile returns the advice for a manifest, data or delete file that cannot be restored. It ends with a command.
func (r *Report) removeLostFile(f Finding, branch Ref) string {
	repair := r.repairCommand(branch)
	drop := "let the rows that it deletes return: " + repair + " --drop-missing-delete-files"
	switch {
	case f.isEmpty:
		return "remove it from the table, which loses no rows: " + repair + expireBroken
	case f.listsDeletes:
		drop = "let the rows that its files delete return: " + repair + " --drop-missing-manifests --drop-missing-delete-files" + expireBroken
	case f.FileType == Manifest:
		drop = "give up the rows of its files: " + repair + " --drop-missing-manifests" + expireBroken
	case f.FileType == DataFile:
		drop = "give up its rows: " + repair + " --drop-missing-files"
	}
	if !f.isRewrite {
		return drop
	}
	return "try to put back the files that it replaced, which expires the earlier snapshots (" + repair + expireBroken + ")" +
		r.orRollBack(branch) + "; as a last resort, " + drop
}

// expireBroken completes a fix that leaves snapshots behind which must expire.
const expireBroken = " --expire-broken"

func (r *Report) repairCommand(branch Ref) string { return r.commandOnBranch("repair", branch) }

// command returns the line that runs one of compactor's commands on the table.
func (r *Report) command(name string) string { return r.commands.On(name, r.Table) }

// commandOnBranch is like command, but also selects a branch.
func (r *Report) commandOnBranch(name string, branch Ref) string {
	if branch.Name == table.MainBranch {
		return r.command(name)
	}
	return r.command(name) + textfmt.Flag("branch", branch.Name)
}

func (r *Report) orRollBack(branch Ref) string {
	if branch.NewestIntact == nil {
		return ""
	}
	command := fmt.Sprintf("%s --rollback-to %d", r.repairCommand(branch), branch.NewestIntact.ID)
	if slices.Contains(r.Unreadable, branch.SnapshotID) {
		command += expireBroken
	}
	loss := "gives up " + textfmt.Count(branch.laterSnapshots, "later snapshot")
	if branch.mayEndInCommit {
		loss += " and may end in the middle of a transaction, so query that snapshot first"
	}
	return ", or roll back, which " + loss + " (" + command + ")"
}

// repoint tells the operator how to point the catalog at a metadata file.
func (r *Report) repoint(file string) string {
	return r.withRepointCaveat("run " + r.command("repair") + textfmt.Flag("repoint-to", file))
}

// repointTo is like repoint for the file of a StalePointer, which may lack the table's latest commits.
func (r *Report) repointTo(f Finding) string {
	if f.isFork {
		return r.withRepointCaveat(RepointToFork(r.command("repair"), f.File))
	}
	return r.repoint(f.File)
}

func (r *Report) withRepointCaveat(advice string) string {
	if r.repointCaveat == "" {
		return advice
	}
	return "stop the writers (" + r.repointCaveat + "), and " + advice
}

// RepointToFork tells the operator how to get back the commits of a metadata file that does not descend from the table's
// current version. repair is the command that repairs the table. The advice ends with a command that changes nothing.
func RepointToFork(repair, file string) string {
	return "decide which commits to keep: repointing to that file gives up every commit that the table has had without it; " +
		"this command lists them, and repoints once you remove --dry-run: " + repair + textfmt.Flag("repoint-to", file) + " --dry-run"
}

package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"

	"github.com/apache/iceberg-go/table"
	"github.com/urfave/cli/v2"

	"compactor/internal/catalog"
	"compactor/internal/check"
	"compactor/internal/config"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/runner"
	"compactor/internal/step/repair"
	"compactor/pkg/maintenance"
)

func repairCommand(env environment) *cli.Command {
	const drops = "Fixes that change query results:"
	return &cli.Command{
		Name: "repair", ArgsUsage: "TABLE",
		Flags: slices.Concat([]cli.Flag{
			dryRunFlag(),
			&cli.StringFlag{Name: "branch", Usage: "repair branch `NAME`", DefaultText: "main"},
			&cli.BoolFlag{Name: "read-data", Usage: "read all files, and also correct row counts and bounds"},
			&cli.BoolFlag{Name: "expire-broken", Usage: "also expire broken history; permits undoing compactions"},
			&cli.StringSliceFlag{Name: "discard-commit", Usage: "trash metadata `FILE` of a failed commit; may be repeated"},
			&cli.StringFlag{Name: "rollback-to", Category: drops, Usage: "move the branch to `SNAPSHOT`; later commits are lost"},
			&cli.StringFlag{Name: "repoint-to", Category: drops, Usage: "point the catalog at metadata file `LOCATION`"},
			&cli.BoolFlag{Name: "drop-missing-files", Category: drops, Usage: "remove missing data files; their rows are lost"},
			&cli.BoolFlag{Name: "drop-missing-delete-files", Category: drops, Usage: "remove missing delete files; deleted rows return"},
			&cli.BoolFlag{Name: "drop-missing-manifests", Category: drops, Usage: "remove missing manifests; their rows are lost"},
			&cli.BoolFlag{Name: "drop-duplicate-files", Category: drops, Usage: "keep one entry of each file that is listed twice"},
			&cli.BoolFlag{Name: "ignore-versions", Category: drops, Usage: "proceed even if broken files could be restored"},
			&cli.StringFlag{
				Name: "max-missing-ratio", Category: drops, DefaultText: "0.1, or 0.5 up to 10 files",
				Usage: "stop if more than this `RATIO` of the data files are missing",
			},
		}, buildFlags(repairKeyFlags(), ""), buildFlags(externalKeyFlags(), ""), globalFlags()),
		Action: documentAction(env, runRepair),
	}
}

func runRepair(c *cli.Context, env environment) (document, error) {
	return runOnOneTable(c, env, repairStep(c))
}

// runOnOneTable runs a step that recovers the table which the command line names.
func runOnOneTable(c *cli.Context, env environment, kind stepKind) (document, error) {
	tables, err := selectOneTable(c)
	if err != nil {
		return nil, err
	}

	location, _ := stringFlag(c, "repoint-to")
	rep, err := runSteps(c, env, job{Job: runner.Job{Tables: tables, Explicit: true}, metadataLocation: location}, kind)
	if rep == nil {
		return nil, err
	}
	return runDocument{rep}, err
}

func repairStep(c *cli.Context) stepKind {
	isRestored := false
	restore := func(ctx context.Context, cat *catalog.Catalog, ident table.Identifier, loadErr error) (result.Step, error) {
		rep, err := check.Unloadable(ctx, cat, ident, loadErr, check.Options{IgnoreCopies: boolFlag(c, "ignore-versions")})
		if err != nil {
			return result.Step{}, err
		}
		isRestored = true
		return repair.RestoreMetadata(ctx, rep.Findings[0], boolFlag(c, "dry-run"))
	}
	parse := func(c *cli.Context) (stepFunc, error) { return parseRepair(c, &isRestored) }
	return stepKind{Step: runner.Step{Name: result.StepRepair, Recovers: true, RestoreMetadata: restore}, parse: parse}
}

// parseRepair takes the fixes only from flags, so that no policy can drop rows or select another
// branch than the one in a finding's command. Once the metadata file isRestored, the flags no longer apply,
// because no check or dry run could show their effect.
func parseRepair(c *cli.Context, isRestored *bool) (stepFunc, error) {
	branch, _ := stringFlag(c, "branch")
	ratio, _, err := parseFlag(c, "max-missing-ratio", parseMissingRatio)
	o := maintenance.RepairOptions{
		DropMissingFiles: boolFlag(c, "drop-missing-files"), DropMissingDeleteFiles: boolFlag(c, "drop-missing-delete-files"),
		DropDuplicateFiles: boolFlag(c, "drop-duplicate-files"), IgnoreVersions: boolFlag(c, "ignore-versions"), MaxMissingRatio: ratio,
		DropMissingManifests: boolFlag(c, "drop-missing-manifests"), ReadData: boolFlag(c, "read-data"), ExpireBroken: boolFlag(c, "expire-broken"),
	}
	snapshotID, rollsBack, rollbackErr := parseFlag(c, "rollback-to", parseRollbackTarget)
	if rollsBack {
		o.RollbackTo = &snapshotID
	}
	location, _ := stringFlag(c, "repoint-to")

	return func(ctx context.Context, tgt target) (result.Step, error) {
		view, err := tgt.OnBranch(branch)
		if err != nil {
			return result.Step{Step: result.StepRepair, Status: outcome.Failed, Reason: err.Error()}, err
		}

		tgt.ignoreDeadline = true
		m, o := tgt.maintainer(), o
		if *isRestored {
			o = maintenance.RepairOptions{ReadData: o.ReadData}
		}
		m.Memory -= runner.BaseMemory
		o.DryRun, o.Progress = tgt.DryRun, tgt.Task.SetFiles
		if names := c.StringSlice("discard-commit"); len(names) > 0 {
			return m.DiscardCommits(ctx, tgt.Table, names, o)
		}
		if location != "" {
			return m.Repoint(ctx, tgt.session.catalog, tgt.Table, o)
		}
		o.StreamMaxAge = streamMaxAge(tgt.Policy.Expire)
		o.HarmlessSummaryKeys = tgt.Policy.Expire.HarmlessSummaryKeyList()
		o.AllowFlinkV3Upsert = tgt.Policy.Expire.AllowFlinkV3Upsert
		return m.Repair(ctx, view.Table, o)
	}, cmp.Or(err, rollbackErr, checkRepairFlags(c))
}

// checkRepairFlags rejects the flags that a rollback, a repointing or discarding commits would ignore.
func checkRepairFlags(c *cli.Context) error {
	drops := []string{"drop-missing-files", "drop-missing-delete-files", "drop-missing-manifests", "drop-duplicate-files", "max-missing-ratio"}
	for flag, others := range map[string][]string{
		"rollback-to":    drops,
		"repoint-to":     append(drops, "rollback-to", "branch", "expire-broken"),
		"discard-commit": append(drops, "rollback-to", "branch", "expire-broken", "repoint-to", "read-data"),
	} {
		if i := slices.IndexFunc(others, c.IsSet); c.IsSet(flag) && i >= 0 {
			return outcome.Usagef("--%s cannot be combined with --%s", flag, others[i])
		}
	}
	if location, set := stringFlag(c, "repoint-to"); set && location == "" {
		return outcome.Usagef("--repoint-to has an empty value; specify a metadata file")
	}
	return nil
}

func parseRollbackTarget(raw string) (int64, error) {
	id, err := strconv.ParseInt(raw, 10, 64)
	if err != nil {
		return 0, fmt.Errorf("%q: expected a snapshot ID", raw)
	}
	return id, nil
}

func parseMissingRatio(raw string) (float64, error) {
	if ratio, err := config.ParseRatio(raw); err == nil && ratio > 0 && ratio <= 1 {
		return ratio, nil
	}
	return 0, fmt.Errorf("%q: expected a number above 0 and up to 1, or a percentage", raw)
}

package main

import (
	"errors"
	"slices"
	"strconv"
	"strings"

	"github.com/apache/iceberg-go/table"
	"github.com/urfave/cli/v2"

	"compactor/internal/outcome"
	"compactor/internal/redact"
	"compactor/internal/report"
	"compactor/internal/result"
	"compactor/internal/runner"
)

// The flags of ColdFront's compactor. Its command line has no subcommand: it takes one table,
// and a flag for each step other than compaction.
const (
	coldFrontTableFlag   = "table"
	coldFrontTargetFlag  = "target-size-mb"
	coldFrontExpireFlag  = "expire-snapshots"
	coldFrontKeepFlag    = "expire-keep-files"
	coldFrontOrphansFlag = "orphans"
	coldFrontAgeFlag     = "orphan-age"
	// coldFrontDefaultSchema is the schema of an unqualified table name.
	coldFrontDefaultSchema = "public"
	// coldFrontUsage is appended to the error for a missing flag.
	coldFrontUsage = "usage: compactor --table [SCHEMA.]NAME [--dsn DSN] [--target-size-mb N] [--dry-run]" +
		" [--expire-snapshots] [--orphans]; or use a command, see compactor --help"
)

func coldFrontFlags() []cli.Flag {
	const category = "Flags:"
	flags := []cli.Flag{
		&cli.StringFlag{Name: coldFrontTableFlag, Usage: "maintain `[SCHEMA.]NAME`; a bare name is in schema public, and the schema is the Iceberg namespace", Category: category},
		&cli.IntFlag{Name: coldFrontTargetFlag, Usage: "write files of about `N` MiB", DefaultText: "512", Category: category},
		&cli.BoolFlag{Name: coldFrontExpireFlag, Usage: "expire old snapshots and delete unreachable files", Category: category},
		&cli.BoolFlag{Name: coldFrontKeepFlag, Usage: "with --expire-snapshots, expire metadata only and leave the files to --orphans", Category: category},
		&cli.BoolFlag{Name: coldFrontOrphansFlag, Usage: "delete files under the table's location that no snapshot references", Category: category},
	}
	for _, def := range coldFrontKeyFlags() {
		flags = append(flags, &cli.StringFlag{Name: def.flag, Usage: def.usage, Category: category})
	}
	return append(flags,
		dryRunFlag(),
		&cli.BoolFlag{Name: "version", Usage: "print the version", Category: category},
	)
}

// coldFrontKeyFlags returns the ColdFront flags whose values are passed to a key unchanged.
func coldFrontKeyFlags() []keyFlag {
	return []keyFlag{
		{"expire-older-than", "defaults.expire.older_than", "with --expire-snapshots, expire snapshots older than `DURATION` (default: 168h)"},
		{"expire-retain-last", "defaults.expire.retain_last", "with --expire-snapshots, keep at least `N` snapshots (default: 1)"},
		{coldFrontAgeFlag, "defaults.orphans.older_than", "with --orphans, delete only files older than `DURATION` (default: 72h; at least 24h)"},
	}
}

// applyColdFrontFlags records the value and name of each ColdFront flag under its key. As in
// ColdFront, a flag is ignored unless its step was requested.
func applyColdFrontFlags(c *cli.Context, values, names map[string]string) error {
	set := func(flag, key, value string) { values[key], names[key] = value, flag }
	for _, def := range coldFrontKeyFlags() {
		step := coldFrontExpireFlag
		if def.flag == coldFrontAgeFlag {
			step = coldFrontOrphansFlag
		}
		v, ok := stringFlag(c, def.flag)
		if ok && v == "" {
			return emptyFlagError(def.flag)
		}
		if ok && boolFlag(c, step) {
			set(def.flag, def.key, v)
		}
	}

	if flagContext(c, coldFrontTargetFlag) != nil {
		set(coldFrontTargetFlag, "defaults.compact.target_file_size", strconv.Itoa(c.Int(coldFrontTargetFlag))+"MiB")
	}
	if boolFlag(c, coldFrontKeepFlag) && boolFlag(c, coldFrontExpireFlag) {
		set(coldFrontKeepFlag, "defaults.expire.keep_files", "true")
	}

	// ColdFront's compactor deletes files at once.
	if boolFlag(c, coldFrontExpireFlag) {
		set(coldFrontExpireFlag, "defaults.expire.use_trash", "false")
	}
	if boolFlag(c, coldFrontOrphansFlag) {
		set(coldFrontOrphansFlag, "defaults.orphans.grace_period", "0")
	}
	return nil
}

// rejectColdFrontFlags returns an error if a ColdFront flag precedes a command, where it would have
// no effect.
func rejectColdFrontFlags(c *cli.Context) error {
	if findCommand(c.App.Commands, c.Args().First()) == nil {
		return nil
	}
	for _, f := range coldFrontFlags() {
		name := f.Names()[0]
		if flagContext(c, name) != nil && name != "dry-run" {
			return outcome.Usagef("--%s belongs to ColdFront's command line, which has no COMMAND; found %q", name, c.Args().First())
		}
	}
	return nil
}

// isColdFrontInvocation reports whether a command line without a command is ColdFront's.
func isColdFrontInvocation(c *cli.Context) bool {
	return flagContext(c, "config") != nil || flagContext(c, dsnFlag) != nil ||
		slices.ContainsFunc(coldFrontFlags(), func(f cli.Flag) bool { return flagContext(c, f.Names()[0]) != nil })
}

// parseColdFront returns the requested table and steps.
func parseColdFront(c *cli.Context) (ident table.Identifier, steps []stepKind, err error) {
	name, _ := stringFlag(c, coldFrontTableFlag)
	if name == "" {
		return nil, nil, outcome.Usagef("--table is missing\n%s", coldFrontUsage)
	}

	// Only the first dot is a separator. The table name may contain any character.
	schema, unqualified, found := strings.Cut(name, ".")
	if !found {
		schema, unqualified = coldFrontDefaultSchema, name
	}
	if schema == "" || unqualified == "" {
		return nil, nil, outcome.Usagef("--table %q has an empty name; write [schema.]name", name)
	}

	steps = []stepKind{compactStep()}
	if boolFlag(c, coldFrontExpireFlag) {
		steps = append(steps, expireStep())
	}
	if boolFlag(c, coldFrontOrphansFlag) {
		steps = append(steps, orphansStep())
	}
	return table.Identifier{schema, unqualified}, steps, nil
}

// runColdFront runs the steps that a ColdFront command line requests.
func runColdFront(c *cli.Context, env environment) (document, error) {
	ident, steps, err := parseColdFront(c)
	if err != nil {
		return nil, err
	}

	rep, err := runSteps(c, env, job{
		Job: runner.Job{Tables: runner.Selection{Names: []table.Identifier{ident}}, Explicit: true}, coldFront: true, ignoreError: skippedOnlyForSortKey,
	}, steps...)
	if rep == nil {
		return nil, err
	}

	for _, t := range rep.Tables {
		if writeErr := report.WriteColdFront(redact.Writer(env.stderr), t); writeErr != nil {
			return runDocument{rep}, errors.Join(err, writeErr)
		}
	}
	return runDocument{rep}, err
}

// skippedOnlyForSortKey reports whether the table's only problem was an unsupported sort key.
// ColdFront reports that case and exits with 0.
func skippedOnlyForSortKey(t result.Table) bool {
	unsortable := false
	for _, s := range t.Steps {
		switch s.Status {
		case outcome.Done, outcome.NothingToDo, outcome.Planned:
		case outcome.Skipped:
			if s.Code != result.AllFilesSkipped || !s.Skipped[0].SortKey {
				return false
			}
			unsortable = true
		default:
			return false
		}
	}
	return unsortable && t.Error == ""
}

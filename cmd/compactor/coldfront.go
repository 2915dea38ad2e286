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
	"compactor/pkg/maintenance"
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

// coldFrontSettings returns the configuration that the flags stand for. As in ColdFront, a flag is ignored
// unless its step was requested.
func coldFrontSettings(c *cli.Context) ([]flagSetting, error) {
	settings, err := flagSettings(c, coldFrontKeyFlags())
	settings = slices.DeleteFunc(settings, func(s flagSetting) bool {
		if s.Flag == coldFrontAgeFlag {
			return !boolFlag(c, coldFrontOrphansFlag)
		}
		return !boolFlag(c, coldFrontExpireFlag)
	})

	set := func(flag, key, value string) {
		settings = append(settings, flagSetting{Flag: flag, Key: key, Value: value})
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
	return settings, err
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
func parseColdFront(c *cli.Context) (ident table.Identifier, steps []maintenance.Step, err error) {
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

	steps = []maintenance.Step{maintenance.CompactOptions{}}
	if boolFlag(c, coldFrontExpireFlag) {
		steps = append(steps, maintenance.ExpireOptions{})
	}
	if boolFlag(c, coldFrontOrphansFlag) {
		steps = append(steps, maintenance.OrphanOptions{})
	}
	return table.Identifier{schema, unqualified}, steps, nil
}

// runColdFront runs the steps that a ColdFront command line requests.
func runColdFront(c *cli.Context, env environment) (document, error) {
	ident, steps, err := parseColdFront(c)
	if err != nil {
		return nil, err
	}
	settings, err := coldFrontSettings(c)
	if err != nil {
		return nil, err
	}

	var raw *runner.Report
	doc, err := job{
		Options: sessionOptions{catalogSource: catalogOfColdFront, implied: settings},
		Run: func(s *session) (maintenance.Report, error) {
			tables := maintenance.Tables{Names: []table.Identifier{resolveColdFrontView(c.Context, s, ident)}}
			rep, err := s.maintainer().Apply(c.Context, tables, steps...)
			raw = rep.Raw()
			if raw != nil && skippedOnlyForSortKey(raw.Tables[0]) {
				raw.ExitCode, raw.Tables[0].ExitCode = 0, 0
				return rep, nil
			}
			return rep, err
		},
	}.Execute(c, env)
	if raw == nil {
		return nil, err
	}
	return doc, errors.Join(err, report.WriteColdFront(redact.Writer(env.stderr), raw.Tables[0]))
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

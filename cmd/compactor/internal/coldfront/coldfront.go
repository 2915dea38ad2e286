// Package coldfront accepts the command line of ColdFront's compactor, and translates it into steps of the public API.
package coldfront

import (
	"errors"
	"slices"
	"strconv"
	"strings"

	"github.com/apache/iceberg-go/table"
	"github.com/urfave/cli/v2"

	"compactor/cmd/compactor/internal/cmdline"
	"compactor/cmd/compactor/internal/session"
	"compactor/internal/config"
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
	tableFlag     = "table"
	targetFlag    = "target-size-mb"
	expireFlag    = "expire-snapshots"
	retentionFlag = "expire-older-than"
	keepFlag      = "expire-keep-files"
	orphansFlag   = "orphans"
	ageFlag       = "orphan-age"
	// defaultSchema is the schema of an unqualified table name.
	defaultSchema = "public"
	// usage is appended to the error for a missing flag.
	usage = "usage: compactor --table [SCHEMA.]NAME [--dsn DSN] [--target-size-mb N] [--dry-run]" +
		" [--expire-snapshots] [--orphans]; or use a command, see compactor --help"
)

// Flags returns the flags that are accepted without a command.
func Flags() []cli.Flag {
	const category = "Flags:"
	flags := []cli.Flag{
		&cli.StringFlag{Name: tableFlag, Usage: "maintain `[SCHEMA.]NAME`; a bare name is in schema public, and the schema is the Iceberg namespace", Category: category},
		&cli.IntFlag{Name: targetFlag, Usage: "write files of about `N` MiB", DefaultText: "the table's write.target-file-size-bytes, or 512", Category: category},
		&cli.BoolFlag{Name: expireFlag, Usage: "expire old snapshots and move their files to the trash", Category: category},
		&cli.BoolFlag{Name: keepFlag, Usage: "with --expire-snapshots, expire metadata only and leave the files to --orphans", Category: category},
		&cli.BoolFlag{Name: orphansFlag, Usage: "move the files that no snapshot references to the trash", Category: category},
	}
	for _, def := range keyFlags() {
		flags = append(flags, &cli.StringFlag{Name: def.Flag, Usage: def.Usage, Category: category})
	}
	return append(flags,
		cmdline.DryRunFlag(),
		&cli.BoolFlag{Name: "version", Usage: "print the version", Category: category},
	)
}

// keyFlags returns the ColdFront flags whose values are passed to a key.
func keyFlags() []cmdline.KeyFlag {
	return []cmdline.KeyFlag{
		{Flag: retentionFlag, Key: "defaults.expire.older_than", Usage: "with --expire-snapshots, expire snapshots older than `DURATION` (default: 168h)"},
		{Flag: "expire-retain-last", Key: "defaults.expire.retain_last", Usage: "with --expire-snapshots, keep at least `N` snapshots (default: 1)"},
		{Flag: ageFlag, Key: "defaults.orphans.older_than", Usage: "with --orphans, remove only files older than `DURATION` (default: 72h; at least 24h)"},
	}
}

// parseSettings returns the configuration that the flags stand for. As in ColdFront, a flag is ignored
// unless its step was requested.
func parseSettings(c *cli.Context) ([]cmdline.Setting, error) {
	settings, err := cmdline.Settings(c, keyFlags())
	settings = slices.DeleteFunc(settings, func(s cmdline.Setting) bool {
		if s.Flag == ageFlag {
			return !cmdline.Bool(c, orphansFlag)
		}
		return !cmdline.Bool(c, expireFlag)
	})

	// ColdFront's compactor takes Go's durations, in which 3m is three minutes.
	for i, s := range settings {
		if d, parseErr := config.ParseDuration(s.Value); s.Flag == retentionFlag && parseErr == nil {
			settings[i].Value = config.Retention(d).String()
		}
	}

	set := func(flag, key, value string) {
		settings = append(settings, cmdline.Setting{Flag: flag, Key: key, Value: value})
	}
	if cmdline.FlagContext(c, targetFlag) != nil {
		set(targetFlag, "defaults.compact.target_file_size", strconv.Itoa(c.Int(targetFlag))+"MiB")
	}
	if cmdline.Bool(c, keepFlag) && cmdline.Bool(c, expireFlag) {
		set(keepFlag, "defaults.expire.keep_files", "true")
	}
	return settings, err
}

// RejectFlags returns an error if a ColdFront flag precedes a command, where it would have
// no effect.
func RejectFlags(c *cli.Context) error {
	if cmdline.FindCommand(c.App.Commands, c.Args().First()) == nil {
		return nil
	}
	for _, f := range Flags() {
		name := f.Names()[0]
		if cmdline.FlagContext(c, name) != nil && name != "dry-run" {
			return outcome.Usagef("--%s belongs to ColdFront's command line, which has no COMMAND; found %q", name, c.Args().First())
		}
	}
	return nil
}

// IsInvocation reports whether a command line without a command is ColdFront's.
func IsInvocation(c *cli.Context) bool {
	return cmdline.FlagContext(c, "config") != nil || cmdline.FlagContext(c, cmdline.DSNFlagName) != nil ||
		slices.ContainsFunc(Flags(), func(f cli.Flag) bool { return cmdline.FlagContext(c, f.Names()[0]) != nil })
}

// parseSteps returns the requested table and steps.
func parseSteps(c *cli.Context) (ident table.Identifier, steps []maintenance.Step, err error) {
	name, _ := cmdline.String(c, tableFlag)
	if name == "" {
		return nil, nil, outcome.Usagef("--table is missing\n%s", usage)
	}

	// Only the first dot is a separator. The table name may contain any character.
	schema, unqualified, found := strings.Cut(name, ".")
	if !found {
		schema = defaultSchema
		unqualified = name
	}
	if schema == "" || unqualified == "" {
		return nil, nil, outcome.Usagef("--table %q has an empty name; write [schema.]name", name)
	}

	steps = []maintenance.Step{maintenance.CompactOptions{}}
	if cmdline.Bool(c, expireFlag) {
		steps = append(steps, maintenance.ExpireOptions{})
	}
	if cmdline.Bool(c, orphansFlag) {
		steps = append(steps, maintenance.OrphanOptions{})
	}
	return table.Identifier{schema, unqualified}, steps, nil
}

// Run runs the steps that a ColdFront command line requests.
func Run(c *cli.Context, env cmdline.Env) (cmdline.Document, error) {
	ident, steps, err := parseSteps(c)
	if err != nil {
		return nil, err
	}
	settings, err := parseSettings(c)
	if err != nil {
		return nil, err
	}

	var raw *runner.Report
	doc, err := session.Command{
		Options: session.Options{Catalog: session.CatalogOfColdFront, Implied: settings},
		Run: func(s *session.Session) (maintenance.Report, error) {
			tables := maintenance.Tables{Names: []table.Identifier{resolveView(c.Context, s, ident)}}
			rep, err := s.Maintainer().Apply(c.Context, tables, steps...)
			raw = rep.Details()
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
	return doc, errors.Join(err, report.WriteColdFront(redact.Writer(env.Stderr), raw.Tables[0], raw.DryRun))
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

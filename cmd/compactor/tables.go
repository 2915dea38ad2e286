package main

import (
	"errors"
	"strings"

	"github.com/apache/iceberg-go/table"
	"github.com/urfave/cli/v2"

	"compactor/internal/config"
	"compactor/internal/outcome"
	"compactor/internal/tablename"
	"compactor/pkg/maintenance"
)

var errNoTable = errors.New("no TABLE given; name it as namespace.table")

func parseTableArgs(c *cli.Context) ([]table.Identifier, error) {
	if !c.Args().Present() {
		return nil, outcome.Mark(outcome.ErrUsage, errNoTable)
	}
	var out []table.Identifier
	for _, arg := range c.Args().Slice() {
		ident, err := parseSingleTable(arg)
		if err != nil {
			return nil, err
		}
		out = append(out, ident)
	}
	return out, nil
}

func parseTable(arg string) ([]string, error) {
	parts, err := splitTable(arg)
	if err != nil {
		return nil, err
	}
	if len(parts) < 2 {
		return nil, outcome.Usagef("TABLE %q has no namespace; write namespace.table", arg)
	}
	return parts, nil
}

// parseSingleTable is like parseTable but rejects globs.
func parseSingleTable(arg string) ([]string, error) {
	if isGlob(arg) {
		return nil, outcome.Usagef("TABLE %q is a glob, which this command does not accept; use namespace.table, and double-quote names that contain *, ? or [", arg)
	}
	return parseTable(arg)
}

func splitTable(arg string) ([]string, error) {
	parts, err := tablename.Parse(arg)
	if err != nil {
		return nil, outcome.Usagef("TABLE %q: %w", arg, err)
	}
	return parts, nil
}

// tableArgsUsage is the ArgsUsage of commands that accept multiple tables.
const tableArgsUsage = "TABLE..."

const tablesCategory = "Tables:"

func selectionFlags() []cli.Flag {
	return []cli.Flag{
		&cli.BoolFlag{Name: "all", Usage: "select every table in the catalog", Category: tablesCategory},
		&cli.StringSliceFlag{Name: "exclude", Usage: "skip tables that match `GLOB`; may be repeated", Category: tablesCategory},
	}
}

// maxDeletesFlag returns the flag that limits how many files a run deletes.
func maxDeletesFlag() cli.Flag {
	return &cli.IntFlag{Name: "max-deletes", Usage: "delete at most `N` files across all tables; the next run continues", DefaultText: "no limit", Category: tablesCategory}
}

// selectTables parses the table arguments without contacting the catalog.
func selectTables(c *cli.Context) (maintenance.Tables, error) {
	s := maintenance.Tables{All: boolFlag(c, "all")}
	for _, arg := range c.StringSlice("exclude") {
		glob, err := parseGlob(arg)
		if err != nil {
			return s, outcome.Usagef("--exclude: %w", err)
		}
		s.Exclude = append(s.Exclude, glob)
	}

	args := c.Args().Slice()
	switch {
	case s.All && len(args) > 0:
		return s, outcome.Usagef("--all cannot be combined with a table name; remove %q or --all", args[0])
	case !s.All && len(args) == 0:
		return s, outcome.Usagef("%w, or use a glob or --all", errNoTable)
	}

	for _, arg := range args {
		if !isGlob(arg) {
			ident, err := parseTable(arg)
			if err != nil {
				return s, err
			}
			s.Names = append(s.Names, ident)
			continue
		}
		glob, err := parseGlob(arg)
		if err != nil {
			return s, err
		}
		s.Globs = append(s.Globs, glob)
	}
	return s, nil
}

// isGlob reports whether arg contains a glob character outside double quotes.
func isGlob(arg string) bool {
	for i, part := range strings.Split(arg, `"`) {
		if i%2 == 0 && strings.ContainsAny(part, config.GlobChars) {
			return true
		}
	}
	return false
}

// parseGlob validates a glob that matches namespace.table.
func parseGlob(arg string) (string, error) {
	if _, err := splitTable(arg); err != nil {
		return "", err
	}
	if err := config.CheckGlob(arg); err != nil {
		return "", outcome.Usagef("TABLE %q is not a glob: %w", arg, err)
	}
	return arg, nil
}

// allNamespaces is the Walk filter that visits the whole catalog.
func allNamespaces(table.Identifier) bool { return true }

// selectOneTable is selectTables for a command that takes exactly one name.
func selectOneTable(c *cli.Context) (maintenance.Tables, error) {
	if c.Args().Len() != 1 || isGlob(c.Args().First()) {
		return maintenance.Tables{}, outcome.Usagef("%s requires the name of exactly one TABLE", c.Command.Name)
	}
	return selectTables(c)
}

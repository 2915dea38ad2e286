package cmdline

import (
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/dustin/go-humanize/english"
	"github.com/urfave/cli/v2"
	"github.com/xrash/smetrics"

	"compactor/internal/outcome"
	"compactor/internal/tablename"
)

// OnUsageError rewrites a flag parsing error for users. urfave/cli's messages mention Go
// functions and spell flags with a single dash.
func OnUsageError(c *cli.Context, err error, _ bool) error {
	command := "compactor"
	flags := c.App.Flags
	if c.Command != nil && c.Command.Name != "" && c.Command.HelpName != c.App.Name {
		command = c.Command.HelpName
		flags = c.Command.Flags
	}
	errorf := func(format string, args ...any) error {
		return outcome.Usagef("%s; see %s --help", fmt.Sprintf(format, args...), command)
	}

	if name := UnknownFlag(err); name != "" {
		return errorf("unknown flag %s%s", dashedName(name), suggestFlag(name, LongNames(flags), c.App))
	}
	message := err.Error()
	if name, missingValue := strings.CutPrefix(message, "flag needs an argument: -"); missingValue {
		return errorf("%s needs a value", dashedName(name))
	}

	// The value is quoted, so it contains no literal line breaks.
	badValue := regexp.MustCompile(`^invalid (?:boolean )?value ("(?:[^"\\]|\\.)*") for (?:flag )?-+([^:]+):`)
	if match := badValue.FindStringSubmatch(message); match != nil {
		return errorf("%s %s: %s", dashedName(match[2]), match[1], valueAdvice(match[2], flags))
	}
	return errorf("%s", message)
}

// UnknownFlag returns the name of the flag that a parsing error reports as undefined, or "".
func UnknownFlag(err error) string {
	if name, unknown := strings.CutPrefix(err.Error(), "flag provided but not defined: -"); unknown {
		return strings.TrimLeft(name, "-")
	}
	return ""
}

// dashedName returns a flag name as the help spells it, such as -c or --config.
func dashedName(name string) string {
	if len(name) == 1 {
		return "-" + name
	}
	return "--" + name
}

// RequireSubcommand is the action of a command that only groups subcommands.
func RequireSubcommand(c *cli.Context) error {
	if c.Args().Present() {
		return UnknownCommandError(c.Command.HelpName, c.Args().First(), c.Command.Subcommands)
	}

	var names []string
	for _, sub := range c.Command.Subcommands {
		names = append(names, sub.Name)
	}
	return outcome.Usagef("missing subcommand (%s); see %s --help", strings.Join(names, ", "), c.Command.HelpName)
}

// UnknownCommandError returns the error for a word that is not a subcommand of parent.
func UnknownCommandError(parent, word string, cmds []*cli.Command) error {
	var names []string
	for _, c := range cmds {
		names = append(names, c.Names()...)
	}

	advice := ""
	if n := tablename.Nearest(word, names); n != "" {
		advice = fmt.Sprintf(" (did you mean %s?)", n)
	}
	return outcome.Usagef("unknown command %q%s; see %s --help", word, advice, parent)
}

// EmptyFlagError returns the usage error for a flag with an empty value.
func EmptyFlagError(name string) error {
	return outcome.Usagef("--%s has an empty value; omit the flag to use the default", name)
}

// valueAdvice describes the values that the named flag accepts.
func valueAdvice(name string, flags []cli.Flag) string {
	for _, f := range flags {
		if !slices.Contains(f.Names(), name) {
			continue
		}
		switch f.(type) {
		case *cli.BoolFlag:
			return "use true or false, or omit the value"
		case *cli.IntFlag, *cli.Int64Flag, *cli.Int64SliceFlag:
			return "use a whole number"
		case *cli.DurationFlag:
			return "use a number with a unit, such as 500ms, 15s or 2m"
		}
	}
	return "invalid value"
}

// suggestFlag returns the text to append to an "unknown flag" error, or "" if it has no suggestion.
// names are the flags of the command.
func suggestFlag(name string, names []string, app *cli.App) string {
	// Other programs have these flags.
	switch {
	case (name == OutputJSON || name == "format") && slices.Contains(names, "output"):
		return " (did you mean -o json?)"
	case name == "debug" && slices.Contains(names, "log-level"):
		return " (did you mean --log-level debug?)"
	}

	if similar := similarFlag(name, names); similar != "" {
		return fmt.Sprintf(" (did you mean --%s?)", similar)
	}
	if slices.Contains(LongNames(app.Flags), name) {
		return " here"
	}

	var owners []string
	for _, c := range app.Commands {
		if slices.Contains(LongNames(c.Flags), name) {
			owners = append(owners, c.Name)
		}
	}
	if len(owners) == 0 {
		return ""
	}
	return " (it belongs to compactor " + english.WordSeries(owners, "and") + ")"
}

// similarFlag returns the flag of which name is a misspelling, a shorter form or a longer form, or "".
// It is stricter than the search for table names, because an unrelated flag may do harm.
func similarFlag(name string, names []string) string {
	const shortestName = 3
	if len(name) < shortestName {
		return ""
	}
	name = strings.ReplaceAll(strings.ToLower(name), "_", "-")

	// A missing or extra letter costs 1. A wrong letter costs 2, and so do two swapped letters.
	nearest := tablename.Nearest(name, names)
	if nearest != "" && smetrics.WagnerFischer(name, nearest, 1, 1, 2) <= max(2, len(name)/4) {
		return nearest
	}

	var forms []string
	for _, n := range names {
		isShorter, _ := path.Match(strings.ReplaceAll(name, "-", "-*")+"*", n) // as --target-size is for --target-file-size
		isLonger := len(n) > shortestName && strings.HasPrefix(name, n) && strings.Count(name[len(n):], "-") <= 1
		if isShorter || isLonger {
			forms = append(forms, n)
		}
	}
	if len(forms) == 0 || slices.ContainsFunc(forms, func(n string) bool { return !strings.HasPrefix(n, forms[0]) }) {
		return ""
	}
	return forms[0]
}

// LongNames returns the names and aliases of flags that have more than one letter.
func LongNames(flags []cli.Flag) (names []string) {
	for _, f := range flags {
		names = append(names, slices.DeleteFunc(f.Names(), func(n string) bool { return len(n) == 1 })...)
	}
	return names
}

// NoArguments is the ArgsUsage of a command that rejects positional arguments.
const NoArguments = " "

// FindCommand returns the command with a name or an alias, or nil.
func FindCommand(cmds []*cli.Command, name string) *cli.Command {
	for _, c := range cmds {
		if c.HasName(name) {
			return c
		}
	}
	return nil
}

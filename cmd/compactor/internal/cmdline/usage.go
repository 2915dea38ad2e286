package cmdline

import (
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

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

	message := err.Error()
	if name, unknown := strings.CutPrefix(message, "flag provided but not defined: -"); unknown {
		name = strings.TrimLeft(name, "-")
		return errorf("unknown flag %s%s", dashedName(name), suggestFlag(name, flags, c.App.Flags))
	}
	if name, missingValue := strings.CutPrefix(message, "flag needs an argument: -"); missingValue {
		return errorf("%s needs a value", dashedName(name))
	}

	// The value is quoted, so it contains no literal line breaks.
	badValue := regexp.MustCompile(`^invalid (?:boolean )?value ("(?:[^"\\]|\\.)*") for (?:flag )?-+([^:]+):`)
	if match := badValue.FindStringSubmatch(message); match != nil {
		return errorf("%s %s: %s", dashedName(match[2]), match[1], valueHint(match[2], flags))
	}
	return errorf("%s", message)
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

	hint := ""
	if n := tablename.Nearest(word, names); n != "" {
		hint = fmt.Sprintf(" (did you mean %s?)", n)
	}
	return outcome.Usagef("unknown command %q%s; see %s --help", word, hint, parent)
}

// EmptyFlagError returns the usage error for a flag with an empty value.
func EmptyFlagError(name string) error {
	return outcome.Usagef("--%s has an empty value; omit the flag to use the default", name)
}

// valueHint describes the values that the named flag accepts.
func valueHint(name string, flags []cli.Flag) string {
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
func suggestFlag(name string, flags, rootFlags []cli.Flag) string {
	if slices.Contains(LongNames(rootFlags), name) {
		return " here"
	}

	names := LongNames(flags)
	suggestion := tablename.Nearest(name, names)
	// Also try names with extra words, such as --target-file-size for --target-size.
	for _, n := range names {
		if matches, err := path.Match(strings.ReplaceAll(name, "-", "-*"), n); suggestion == "" && matches && err == nil {
			suggestion = n
		}
	}

	if suggestion == "" {
		return ""
	}
	return fmt.Sprintf(" (did you mean --%s?)", suggestion)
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

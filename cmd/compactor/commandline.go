package main

import (
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"compactor/cmd/compactor/internal/cmdline"
)

// commandLine is a command line split into commands, flags and operands.
type commandLine struct {
	command        *cli.Command   // innermost command, or nil
	path           []string       // command names, outermost first
	commands       []*cli.Command // subcommands that may follow
	flags          []cli.Flag     // flags that may follow
	head           []string       // commands, flags and flag values in their original order
	flagArgs       [][]string     // each flag with its value
	operands       []string       // positional arguments, and everything from "--" on
	incompleteFlag string         // trailing flag whose value is missing
	wantsHelp      bool
}

// parseCommandLine splits the arguments that follow the executable's name.
func parseCommandLine(app *cli.App, words []string) commandLine {
	l := commandLine{commands: app.Commands, flags: app.Flags}
	for len(words) > 0 {
		word := words[0]
		n := 1
		switch {
		case word == "--":
			l.operands = append(l.operands, words...)
			return l
		case strings.HasPrefix(word, "-") && word != "-":
			var flag []string
			flag, n = l.nextFlag(words)
			l.head = append(l.head, flag...)
			l.flagArgs = append(l.flagArgs, flag)
			if name := strings.TrimLeft(word, "-"); name == "h" || name == "help" {
				l.wantsHelp = true
				return l
			}
		default:
			cmd := cmdline.FindCommand(l.commands, word)
			if cmd == nil {
				l.commands = nil
				l.operands = append(l.operands, word)
				break
			}
			l.command = cmd
			l.commands = cmd.Subcommands
			l.flags = cmd.Flags
			l.head = append(l.head, word)
			l.path = append(l.path, cmd.Name)
		}
		words = words[n:]
	}
	return l
}

// nextFlag returns the flag at the start of words, with its value, and the number of words consumed.
// An unknown flag takes no value; urfave/cli reports it later. A boolean flag consumes the next
// word only if that word is "true" or "false".
func (l *commandLine) nextFlag(words []string) (flag []string, n int) {
	name := strings.TrimLeft(words[0], "-")
	for _, f := range l.flags {
		doc, ok := f.(cli.DocGenerationFlag)
		switch {
		case !ok || !slices.Contains(f.Names(), name):
		case doc.TakesValue() && len(words) == 1:
			l.incompleteFlag = name
		case doc.TakesValue():
			return words[:2], 2
		case len(words) > 1 && (words[1] == "true" || words[1] == "false"):
			return []string{words[0] + "=" + words[1]}, 2
		}
	}
	return words[:1], 1
}

// flagsFirst returns the arguments with all flags moved before the operands. urfave/cli stops
// parsing flags at the first operand and would treat a later --dry-run as a table name.
func (l commandLine) flagsFirst() []string {
	if l.incompleteFlag != "" {
		l.operands = nil // Do not let a table name become the missing flag value.
	}
	return slices.Concat([]string{"compactor"}, l.head, l.operands)
}

// checkRepeatedFlags rejects a repeated filter or column list: urfave/cli keeps the last value,
// while the user probably meant both. Other flags may repeat, so that scripts can override them.
func (l commandLine) checkRepeatedFlags(app *cli.App) error {
	values := map[string]string{}
	reject := app.OnUsageError
	if l.command != nil {
		reject = l.command.OnUsageError
	}

	for _, flag := range l.flagArgs {
		name, value, _ := strings.Cut(strings.TrimLeft(strings.Join(flag, "="), "-"), "=")
		first, seen := values[name]
		if seen && first != value && slices.Contains([]string{"where", "sort-order", "cluster-by", "columns"}, name) {
			return reject(cli.NewContext(app, nil, nil), fmt.Errorf("--%s can be specified only once", name), false)
		}
		values[name] = value
	}
	return nil
}

// wantsJSON reports whether JSON output was requested, even if the command line is invalid.
func (l commandLine) wantsJSON() bool {
	return slices.ContainsFunc(l.flagArgs, func(flag []string) bool {
		arg := strings.TrimLeft(strings.Join(flag, "="), "-")
		return arg == "output="+cmdline.OutputJSON || arg == "o="+cmdline.OutputJSON
	})
}

package textfmt

import (
	"context"
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Commands builds the command lines that reports and errors suggest. The zero value suggests commands for the default
// catalog.
type Commands struct {
	// CatalogFlags are the results of [Flag] that select the catalog and the claim of this invocation. They must not
	// contain secrets.
	CatalogFlags string
}

// On returns the line that runs a command, such as "repair" or "claim status", on a table whose name is in the syntax of
// package tablename. The caller may append flags.
//
// The catalog's flags come first. If only the start of a wrapped line is pasted, it still acts on the right catalog.
func (c Commands) On(command, table string) string { return c.Plain(command) + " " + shellWord(table) }

// Plain is like On for a command without a table.
func (c Commands) Plain(command string) string { return "compactor " + command + c.CatalogFlags }

type commandsKey struct{}

// WithCommands returns a context in which errors and reports suggest commands with c.
func WithCommands(ctx context.Context, c Commands) context.Context {
	return context.WithValue(ctx, commandsKey{}, c)
}

// CommandsOf returns the value that [WithCommands] has set, or the zero value.
func CommandsOf(ctx context.Context) Commands {
	c, _ := ctx.Value(commandsKey{}).(Commands)
	return c
}

// Command is short for CommandsOf(ctx).On(command, table).
func Command(ctx context.Context, command, table string) string {
	return CommandsOf(ctx).On(command, table)
}

// Flag returns a flag with its value, and a leading space, for appending to a command line.
func Flag(name, value string) string { return " --" + name + " " + shellWord(value) }

// Arguments returns words, each with a leading space, for appending to a command line.
func Arguments(words []string) (line string) {
	for _, word := range words {
		line += " " + shellWord(word)
	}
	return line
}

// shellWord is like ShellQuote, but its result has only printable characters. Reports escape any others, which would
// change the word.
func shellWord(s string) string {
	isUnprintable := func(r rune) bool { return !unicode.IsPrint(r) }
	if utf8.ValidString(s) && !strings.ContainsFunc(s, isUnprintable) {
		return ShellQuote(s)
	}

	var escaped strings.Builder
	for _, b := range []byte(s) {
		if plainWord.Match([]byte{b}) {
			escaped.WriteByte(b)
		} else {
			fmt.Fprintf(&escaped, `\%03o`, b)
		}
	}
	return "$'" + escaped.String() + "'"
}

package main

import (
	"context"
	"embed"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/apache/iceberg-go/table"
	"github.com/rs/zerolog"
	"github.com/urfave/cli/v2"

	"compactor/cmd/compactor/internal/cmdline"
	"compactor/cmd/compactor/internal/session"
	"compactor/internal/config"
	"compactor/internal/outcome"
	"compactor/internal/tablename"
)

// completionTimeout limits how long completion waits for the catalog to list tables. The variable
// named by completionTimeoutEnv overrides it.
const (
	completionTimeout    = 2 * time.Second
	completionTimeoutEnv = "COMPACTOR_COMPLETION_TIMEOUT"
)

// completeCommand is the hidden command that the completion scripts call.
const completeCommand = "__complete"

func completionCommand(env cmdline.Env) *cli.Command {
	return &cli.Command{
		Name:      "completion",
		ArgsUsage: "SHELL",
		Action: func(c *cli.Context) error {
			script, err := completionScripts.ReadFile("completion/compactor." + c.Args().First())
			if err != nil || c.Args().Len() != 1 {
				return outcome.Usagef("specify one shell: bash, zsh or fish")
			}
			return cmdline.WriteLines(env.Stdout, string(script))
		},
	}
}

// completionScripts holds a script for each shell. A script passes the words up to the cursor to
// completeCommand and reads one candidate per line.
//
//go:embed completion
var completionScripts embed.FS

// complete prints the candidates for the last of words, which may be empty. The words exclude the
// executable's name. Configuration and catalog errors are ignored.
func complete(ctx context.Context, env cmdline.Env, words []string) error {
	if len(words) == 0 {
		words = []string{""}
	}
	typed := words[len(words)-1]
	before := words[:len(words)-1]
	if slices.Contains(before, "--") {
		return nil // The remaining words belong to another program.
	}

	cmdLine := parseCommandLine(newApp(env), before)
	var out []string
	switch {
	case cmdLine.incompleteFlag != "":
		out = flagValues(cmdLine.incompleteFlag)
	case strings.HasPrefix(typed, "-"):
		out = cmdLine.completeFlag(typed)
	case len(cmdLine.commands) > 0:
		for _, c := range cmdLine.commands {
			out = append(out, c.Name)
		}
	case cmdLine.command != nil && strings.Contains(cmdLine.command.ArgsUsage+cmdLine.command.UsageText, "TABLE"):
		out = tableNames(ctx, env, cmdLine)
	}

	var b strings.Builder
	for _, candidate := range out {
		if strings.HasPrefix(candidate, typed) {
			b.WriteString(candidate + "\n")
		}
	}
	return cmdline.WriteLines(env.Stdout, b.String())
}

// completeFlag returns the command's flags or, if typed contains "=", that flag's values.
func (l commandLine) completeFlag(typed string) []string {
	var out []string
	if name, _, inline := strings.Cut(typed, "="); inline {
		for _, v := range flagValues(strings.TrimLeft(name, "-")) {
			out = append(out, name+"="+v)
		}
		return out
	}

	for _, f := range l.flags {
		out = append(out, "--"+f.Names()[0])
	}
	return append(out, "--help")
}

// flagValues returns the valid values of an enumerated flag.
func flagValues(name string) []string {
	for _, def := range slices.Concat(cmdline.CatalogFlags(), cmdline.ClaimFlags(), compactKeyFlags()) {
		if def.Flag == name {
			return config.AllowedValues(def.Key)
		}
	}
	return map[string][]string{
		"output": {cmdline.OutputText, cmdline.OutputJSON}, "o": {cmdline.OutputText, cmdline.OutputJSON},
		"log-level": {"debug", "info", "warn", "error"}, "log-format": {"auto", "console", "json"},
	}[name]
}

func tableNames(ctx context.Context, env cmdline.Env, l commandLine) []string {
	timeout := completionTimeout
	if value, set := env.Getenv(completionTimeoutEnv); set {
		if d, err := config.ParseDuration(value); err == nil {
			timeout = time.Duration(d)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	var out, flags []string
	for _, flag := range l.flagArgs {
		name, _, _ := strings.Cut(strings.TrimLeft(flag[0], "-"), "=")
		if slices.ContainsFunc(cmdline.GlobalFlags(), func(f cli.Flag) bool { return slices.Contains(f.Names(), name) }) {
			flags = append(flags, flag...)
		}
	}

	// After an error, still offer the names found so far.
	_ = withGlobalFlags(ctx, flags, func(c *cli.Context) error {
		s, err := session.OpenWithCatalog(c, env, session.Options{LogLevel: zerolog.Disabled})
		if err != nil {
			return err
		}
		defer s.Close()

		for ident, err := range s.Runner.Catalog.Walk(c.Context, func(table.Identifier) bool { return true }) {
			if err != nil && ident == nil {
				return fmt.Errorf("complete: %w", err)
			}
			if err == nil {
				out = append(out, tablename.String(ident))
			}
		}
		return nil
	})
	return out
}

// withGlobalFlags parses flags as global flags and calls action with the result.
func withGlobalFlags(ctx context.Context, flags []string, action cli.ActionFunc) error {
	app := &cli.App{
		Flags: cmdline.GlobalFlags(), Writer: io.Discard, ErrWriter: io.Discard, ExitErrHandler: func(*cli.Context, error) {}, Action: action,
	}
	return app.RunContext(ctx, append([]string{"compactor"}, flags...)) //nolint:wrapcheck // The error comes from action.
}

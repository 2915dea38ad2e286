package main

import (
	"io"
	"maps"
	"slices"

	"github.com/urfave/cli/v2"

	"compactor/cmd/compactor/internal/cmdline"
	"compactor/internal/version"
)

func versionCommand(env cmdline.Env) *cli.Command {
	return &cli.Command{
		Name:      "version",
		ArgsUsage: cmdline.NoArguments,
		Flags:     []cli.Flag{cmdline.OutputFlag()},
		Action: cmdline.DocumentAction(env, func(*cli.Context, cmdline.Env) (cmdline.Document, error) {
			return versionResult{version.Get()}, nil
		}),
	}
}

// versionResult is the output of the version command.
type versionResult struct{ version.Info }

func versionLine() string { return "compactor " + version.Get().String() + "\n" }

func (v versionResult) WriteText(w io.Writer) error {
	text := versionLine()
	for _, path := range slices.Sorted(maps.Keys(v.Libraries)) {
		text += "  " + path + " " + v.Libraries[path] + "\n"
	}
	return cmdline.WriteLines(w, text)
}

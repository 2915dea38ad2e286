package main

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"compactor/cmd/compactor/internal/cmdline"
	"compactor/cmd/compactor/internal/session"
	"compactor/internal/config"
	"compactor/internal/outcome"
)

func configCommand(env cmdline.Env) *cli.Command {
	keys := compactPolicyFlags()
	return &cli.Command{
		Name:   "config",
		Flags:  cmdline.GlobalFlags(),
		Action: cmdline.RequireSubcommand,
		Subcommands: []*cli.Command{
			{
				Name:      "validate",
				ArgsUsage: cmdline.NoArguments,
				Flags:     slices.Concat(keys, cmdline.GlobalFlags()),
				Action:    cmdline.DocumentAction(env, validateConfig),
			},
			{
				Name:      "show",
				ArgsUsage: cmdline.NoArguments,
				Flags: slices.Concat(keys, []cli.Flag{
					&cli.StringFlag{Name: "table", Usage: "load `TABLE` from the catalog and print the settings that apply to it; -v adds the defaults"},
				}, cmdline.GlobalFlags()),
				Action: cmdline.DocumentAction(env, showConfig),
			},
		},
	}
}

// validationResult is the output of "config validate".
type validationResult struct {
	Valid      bool   `json:"valid"`
	Format     string `json:"format"`
	Path       string `json:"path"`
	Discovered string `json:"discovered,omitempty"`
}

func (v validationResult) WriteText(w io.Writer) error {
	return cmdline.WriteLines(w, cmp.Or(v.Discovered, v.Path, "environment and flags")+": valid\n")
}

func validateConfig(c *cli.Context, env cmdline.Env) (cmdline.Document, error) {
	s, err := session.Open(c, env, session.Options{KeyFlags: compactKeyFlags()}) // Opening the session logs configuration warnings.
	if err != nil {
		return nil, err
	}
	defer s.Close()

	if err := s.Config.ValidateClaim(); err != nil {
		return nil, outcome.Mark(outcome.ErrUsage, err)
	}
	if ignored := s.Config.Ignored(); len(ignored) > 0 {
		return nil, outcome.Usagef("ignored settings stop the steps that they could govern:\n  %s", strings.Join(ignored, "\n  "))
	}
	s.LogIfClaimUnconfigured()
	return validationResult{Valid: true, Format: config.Format, Path: s.Config.Path, Discovered: s.Config.Discovery.String()}, nil
}

func showConfig(c *cli.Context, env cmdline.Env) (cmdline.Document, error) {
	name, hasTable := cmdline.String(c, "table")
	var ident []string
	if hasTable {
		var err error
		if ident, err = cmdline.ParseSingleTable(name); err != nil {
			return nil, err
		}
	}

	s, err := session.Open(c, env, session.Options{KeyFlags: compactKeyFlags()})
	if err != nil {
		return nil, err
	}
	defer s.Close()
	if !hasTable {
		return s.Config.Describe("", nil), nil
	}

	if err := s.OpenCatalog(c.Context, s.CatalogOptions()); err != nil {
		return nil, err
	}
	tgt, err := s.Runner.Load(c.Context, s.Runner.CanonicalName(c.Context, ident))
	if err != nil {
		return nil, fmt.Errorf("show table policy: %w", err)
	}
	doc := s.Config.Describe(strings.Join(tgt.Table.Identifier(), "."), tgt.Table.Properties())
	doc.OmitsDefaults = !cmdline.Bool(c, "verbose")
	if err := tgt.ValidateProperties(""); err != nil {
		doc.Error = err.Error()
		return doc, cmdline.JSONOnlyError{Err: err}
	}
	return doc, nil
}

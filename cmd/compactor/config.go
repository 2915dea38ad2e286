package main

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"compactor/internal/config"
	"compactor/internal/outcome"
)

func configCommand(env environment) *cli.Command {
	keys := compactPolicyFlags()
	return &cli.Command{
		Name:   "config",
		Flags:  globalFlags(),
		Action: requireSubcommand,
		Subcommands: []*cli.Command{
			{
				Name:      "validate",
				ArgsUsage: noArguments,
				Flags:     slices.Concat(keys, globalFlags()),
				Action:    documentAction(env, validateConfig),
			},
			{
				Name:      "show",
				ArgsUsage: noArguments,
				Flags: slices.Concat(keys, []cli.Flag{
					&cli.StringFlag{Name: "table", Usage: "also load `TABLE` from the catalog and print its effective policy"},
				}, globalFlags()),
				Action: documentAction(env, showConfig),
			},
		},
	}
}

// validationResult is the output of "config validate".
type validationResult struct {
	Valid      bool          `json:"valid"`
	Format     config.Format `json:"format"`
	Path       string        `json:"path"`
	Discovered string        `json:"discovered,omitempty"`
}

func (v validationResult) WriteText(w io.Writer) error {
	if v.Discovered != "" {
		return writeLines(w, v.Discovered+": valid\n")
	}
	return writeLines(w, fmt.Sprintf("%s: valid (%s format)\n", cmp.Or(v.Path, "environment and flags"), v.Format))
}

func validateConfig(c *cli.Context, env environment) (document, error) {
	s, err := openSession(c, env, sessionOptions{keyFlags: compactKeyFlags()}) // Opening the session logs configuration warnings.
	if err != nil {
		return nil, err
	}
	defer s.close()

	if err := s.cfg.ValidateClaim(); err != nil {
		return nil, outcome.Mark(outcome.ErrUsage, err)
	}
	s.logIfClaimUnconfigured()
	return validationResult{Valid: true, Format: s.cfg.Format, Path: s.cfg.Path, Discovered: s.cfg.Discovery.String()}, nil
}

func showConfig(c *cli.Context, env environment) (document, error) {
	name, hasTable := stringFlag(c, "table")
	var ident []string
	if hasTable {
		var err error
		if ident, err = parseSingleTable(name); err != nil {
			return nil, err
		}
	}

	s, err := openSession(c, env, sessionOptions{keyFlags: compactKeyFlags()})
	if err != nil {
		return nil, err
	}
	defer s.close()
	if !hasTable {
		return s.cfg.Describe("", nil), nil
	}

	if err := s.openCatalog(c.Context, s.catalogOptions()); err != nil {
		return nil, err
	}
	tgt, err := s.runner.Load(c.Context, s.runner.CanonicalName(c.Context, ident))
	if err != nil {
		return nil, fmt.Errorf("show table policy: %w", err)
	}
	doc := s.cfg.Describe(strings.Join(tgt.Table.Identifier(), "."), tgt.Table.Properties())
	if err := tgt.ValidateProperties(""); err != nil {
		doc.Error = err.Error()
		return doc, jsonOnlyError{Err: err}
	}
	return doc, nil
}

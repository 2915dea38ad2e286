package main

import (
	"io"
	"slices"

	"github.com/urfave/cli/v2"

	"compactor/internal/iceberg/branchview"
	"compactor/internal/inspect"
)

func historyCommand(env environment) *cli.Command {
	return &cli.Command{
		Name: "history", ArgsUsage: "TABLE",
		Flags: slices.Concat([]cli.Flag{
			&cli.StringFlag{Name: "branch", Usage: "list the commits on branch `NAME`", DefaultText: "the policy's branch, or main"},
		}, globalFlags()),
		Action: documentAction(env, listHistory),
	}
}

func listHistory(c *cli.Context, env environment) (document, error) {
	tables, err := selectOneTable(c)
	if err != nil {
		return nil, err
	}
	s, err := openWithCatalog(c, env, sessionOptions{keyFlags: []keyFlag{branchFlag()}})
	if err != nil {
		return nil, err
	}
	defer s.close()

	tgt, err := s.runner.Load(c.Context, s.runner.CanonicalName(c.Context, tables.Names[0]))
	if err != nil {
		return nil, err
	}
	view, err := tgt.OnBranch(tgt.Policy.Branch)
	if err != nil {
		return nil, err
	}

	h := inspect.NewHistory(view.Table.Metadata())
	h.Table, h.Branch = tgt.Name, branchview.Label(view.Table)
	return newDocument(h, func(w io.Writer) error { return h.WriteText(w, textOptions(env)) }), nil
}

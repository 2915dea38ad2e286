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

type historyDocument struct {
	inspect.History

	opts inspect.TextOptions
}

func (d historyDocument) WriteText(w io.Writer) error { return d.History.WriteText(w, d.opts) }

func listHistory(c *cli.Context, env environment) (document, error) {
	tables, err := selectOneTable(c)
	if err != nil {
		return nil, err
	}
	s, err := openSession(c, env, sessionOptions{catalog: true})
	if err != nil {
		return nil, err
	}
	defer s.close()

	tgt, err := s.load(c.Context, s.runner.CanonicalName(c.Context, tables.Names[0]))
	if err != nil {
		return nil, err
	}
	branch, isSet := stringFlag(c, "branch")
	if !isSet {
		branch = tgt.Policy.Branch
	}
	view, err := tgt.OnBranch(branch)
	if err != nil {
		return nil, err
	}

	h := inspect.NewHistory(view.Table.Metadata())
	h.Table, h.Branch = tgt.Name, branchview.Label(view.Table)
	return historyDocument{h, env.textOptions()}, nil
}

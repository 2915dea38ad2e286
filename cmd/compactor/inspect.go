package main

import (
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/urfave/cli/v2"

	"compactor/internal/action"
	"compactor/internal/inspect"
	"compactor/internal/outcome"
	"compactor/internal/runner"
	"compactor/internal/tablename"
)

func inspectCommand(env environment) *cli.Command {
	return &cli.Command{
		Name:      "inspect",
		ArgsUsage: tableArgsUsage,
		Flags: slices.Concat([]cli.Flag{
			&cli.StringFlag{Name: "html", Usage: "also write a self-contained HTML report to `FILE`"},
			&cli.BoolFlag{Name: "estimate-orphans", Usage: "list each table's location and count orphan files"},
		}, compactPolicyFlags(), selectionFlags(), globalFlags()),
		Action: documentAction(env, inspectTables),
	}
}

func inspectTables(c *cli.Context, env environment) (document, error) {
	tables, err := selectTables(c)
	if err != nil {
		return nil, err
	}
	if _, err := compactOptions(c); err != nil {
		return nil, err
	}
	htmlPath, wantsHTML := stringFlag(c, "html")
	if wantsHTML {
		if htmlPath, err = resolveHTMLPath(htmlPath); err != nil {
			return nil, err
		}
	}

	s, err := openWithCatalog(c, env, sessionOptions{hasBudget: true, keyFlags: compactKeyFlags()})
	if err != nil {
		return nil, err
	}
	defer s.close()
	d, worst := action.Inspect(c.Context, s.runner, runner.Tables(tables), c.Bool("estimate-orphans"))
	if d == nil {
		return nil, worst
	}

	if wantsHTML {
		page := inspect.Page{Version: d.Version, At: d.At, Tables: d.Tables, Failed: d.Failed}
		if err := replaceFile(htmlPath, page.WriteHTML); err != nil {
			d.Error = err.Error()
			d.ExitCode = exitCode(outcome.MostSevere(worst, err))
			worst = jsonOnlyError{Err: errors.Join(worst, err)}
		}
	}
	return newDocument(d, func(w io.Writer) error { return writeInspection(w, d, textOptions(env)) }), worst
}

func writeInspection(w io.Writer, d *action.Inspection, opts inspect.TextOptions) error {
	var err error
	if len(d.Tables) == 1 {
		err = d.Tables[0].WriteText(w, opts)
	} else if len(d.Tables) > 1 {
		err = inspect.WriteRanking(w, d.Tables, opts)
	}
	for _, s := range d.Skipped {
		err = errors.Join(err, writeLines(w, fmt.Sprintf("%s: skipped: %s\n", s.Table, tablename.EscapeAndJoinLines(s.Reason))))
	}
	for _, f := range d.Failed {
		err = errors.Join(err, writeLines(w, fmt.Sprintf("%s: %s\n", f.Table, tablename.EscapeAndJoinLines(f.Error))))
	}
	return err
}

// textOptions returns the capabilities of stdout.
func textOptions(env environment) inspect.TextOptions {
	_, noColor := env.getenv("NO_COLOR")
	kind, _ := env.getenv("TERM")
	o := inspect.TextOptions{Plain: noColor || kind == "dumb"}
	if isTerminal(env.stdout) {
		o.Color, o.Width = !o.Plain, terminalWidth(env.stdout)
	}
	return o
}

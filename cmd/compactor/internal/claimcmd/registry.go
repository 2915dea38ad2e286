package claimcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/urfave/cli/v2"

	"compactor/cmd/compactor/internal/cmdline"
	"compactor/cmd/compactor/internal/session"
	"compactor/internal/outcome"
	"compactor/pkg/claim/bakery"
)

func claimAdoptCommand(env cmdline.Env) *cli.Command {
	return &cli.Command{
		Name:      "adopt",
		ArgsUsage: "TABLE",
		Flags: append([]cli.Flag{
			&cli.StringFlag{Name: "relation", Usage: "register `NAME` as the table's relation", DefaultText: "the table's own name"},
		}, claimFlagSet()...),
		Action: cmdline.DocumentAction(env, claimAdopt),
	}
}

// AdoptReport is the output of `claim adopt`.
type AdoptReport struct {
	Table    string `json:"table"`
	Key      string `json:"key"`
	Relation string `json:"relation"`
	New      bool   `json:"new"` // false if the table was already registered
}

// claimAdopt acquires the table's claim, writes its registry row and releases the claim. The write
// is atomic and idempotent, so the command can be rerun after a crash.
func claimAdopt(c *cli.Context, env cmdline.Env) (cmdline.Document, error) {
	idents, err := cmdline.ParseTableArgs(c)
	if err != nil {
		return nil, err
	}
	if len(idents) > 1 {
		return nil, outcome.Usagef("claim adopt takes one TABLE, not %d", len(idents))
	}

	s, err := session.Open(c, env, session.Options{Catalog: session.CatalogOptional})
	if err != nil {
		return nil, err
	}
	defer s.Close()
	mesh, err := openMesh(c.Context, s)
	if err != nil {
		return nil, err
	}
	if err := connect(c, s, 0); err != nil {
		return nil, err
	}

	tbl, err := resolveClaimedTable(c.Context, s, idents[0])
	if err != nil {
		return nil, err
	}
	out := AdoptReport{Table: tbl.name, Key: tbl.key.String()}
	out.Relation = cmp.Or(c.String("relation"), out.Table)

	held, err := s.Runner.Acquire(c.Context, tbl.key)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", out.Table, err)
	}
	out.New, err = mesh.Register(held.Context(), held.Claim, out.Relation)
	if err = errors.Join(err, held.Release(context.WithoutCancel(c.Context))); err != nil {
		return nil, fmt.Errorf("register %s: %w", out.Table, err)
	}
	return out, nil
}

// WriteText implements cmdline.Document.
func (a AdoptReport) WriteText(w io.Writer) error {
	status := "was already registered"
	if a.New {
		status = "is registered"
	}
	return cmdline.WriteLines(w, fmt.Sprintf("%s %s as %s\n", a.Key, status, a.Relation))
}

func claimRegistryCommand(env cmdline.Env) *cli.Command {
	return &cli.Command{
		Name:      "registry",
		ArgsUsage: cmdline.NoArguments,
		Flags:     cmdline.GlobalFlags(),
		Action:    cmdline.DocumentAction(env, withSession(claimRegistry)),
	}
}

// registryReport is the output of `claim registry`.
type registryReport struct {
	Tables []bakery.Registration `json:"tables"`
}

func claimRegistry(s *session.Session, c *cli.Context) (cmdline.Document, error) {
	mesh, err := openMesh(c.Context, s)
	if err != nil {
		return nil, err
	}
	found, err := mesh.Registry(c.Context)
	if err != nil {
		return nil, fmt.Errorf("registry: %w", err)
	}
	for i := range found {
		found[i].RegisteredAt = found[i].RegisteredAt.UTC()
	}
	return registryReport{found}, nil
}

func (r registryReport) WriteText(w io.Writer) error {
	text := "KEY\tRELATION\tNODE\tREGISTERED\n"
	for _, t := range r.Tables {
		text += fmt.Sprintf("%s\t%s\t%s\t%s\n", t.Table, t.Relation, t.NodeName, t.RegisteredAt.Format(time.RFC3339))
	}
	return cmdline.WriteColumns(w, text)
}

package claimcmd

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"compactor/cmd/compactor/internal/cmdline"
	"compactor/cmd/compactor/internal/session"
	"compactor/pkg/claim/bakery"
)

func claimInstallCommand(env cmdline.Env) *cli.Command {
	return &cli.Command{
		Name:      "install",
		ArgsUsage: cmdline.NoArguments,
		Flags: slices.Concat(nodeFlags(), []cli.Flag{
			&cli.GenericFlag{Name: "link", Category: nodesCategory, Value: &repeatedFlag{},
				Usage: "connection string that peers use to reach a node, if different, as `NAME=DSN`, NAME=@FILE or NAME=env:VARIABLE; may be repeated"},
			&cli.StringFlag{Name: "mesh", Category: nodesCategory, Usage: "`NAME` of the mesh", Value: "main"},
			&cli.StringFlag{Name: "remove", Category: nodesCategory, Usage: "remove the node `NAME` from the mesh"},
			&cli.DurationFlag{Name: "timeout", Category: nodesCategory, Usage: "wait at most `DURATION` for a node or for the mesh-wide claim", Value: time.Minute},
			cmdline.DryRunFlag(),
			yesFlag(),
		}, cmdline.GlobalFlags()),
		Action: cmdline.DocumentAction(env, withSession(claimInstall)),
	}
}

// InstallReport is the output of `claim install`.
type InstallReport struct {
	Mesh       string           `json:"mesh"`
	DryRun     bool             `json:"dry_run"`
	Membership int64            `json:"membership,omitempty"`
	Window     float64          `json:"window_seconds,omitempty"`
	Added      []string         `json:"added"`
	Upgraded   []string         `json:"upgraded"`
	Removed    string           `json:"removed,omitempty"`
	Changes    []bakery.Change  `json:"changes,omitempty"` // the repairs; in a dry run, every change
	Advice     []bakery.Finding `json:"advice"`
}

// claimInstall installs or upgrades a mesh, or removes a node. It changes nothing until every node
// has passed every check. After a crash or an error, rerunning the command resumes the work.
func claimInstall(s *session.Session, c *cli.Context) (cmdline.Document, error) {
	plan := bakery.Plan{Mesh: c.String("mesh"), Window: time.Duration(s.Config.Claim.Window), Timeout: c.Duration("timeout"), Logger: s.Log}
	var err error
	if plan.Nodes, err = parseNodes(c, s, ""); err != nil {
		return nil, err
	}
	if err := checkPeerAddresses(plan.Nodes); err != nil {
		return nil, err
	}

	out := InstallReport{Mesh: plan.Mesh, DryRun: s.Runner.DryRun, Removed: c.String("remove"), Added: []string{}, Upgraded: []string{}, Advice: []bakery.Finding{}}
	if out.Removed != "" {
		err = out.remove(s, c, plan)
	} else {
		err = out.install(c.Context, plan)
	}
	if err != nil {
		return nil, fmt.Errorf("mesh %s: %w", plan.Mesh, err)
	}
	return out, nil
}

func (r *InstallReport) install(ctx context.Context, plan bakery.Plan) error {
	var execution *bakery.Report
	var err error
	if r.DryRun {
		r.Changes, execution, err = bakery.Preview(ctx, plan)
	} else {
		execution, err = bakery.Install(ctx, plan)
	}
	if err != nil {
		return err
	}

	// Appending keeps empty lists non-nil, so that they are never null in JSON.
	r.Added = append(r.Added, execution.Added...)
	r.Upgraded = append(r.Upgraded, execution.Upgraded...)
	r.Advice = append(r.Advice, execution.Advice...)
	r.Changes = append(r.Changes, execution.Changed...)
	r.Membership = execution.Membership
	r.Window = execution.Window.Seconds()
	return nil
}

func (r *InstallReport) remove(s *session.Session, c *cli.Context, plan bakery.Plan) error {
	name := r.Removed
	changes, err := bakery.PreviewRemoval(c.Context, plan, name)
	if err != nil || r.DryRun {
		r.Changes = changes
		return err
	}

	if nodeIndex(plan.Nodes, name) < 0 {
		risk := fmt.Sprintf("Node %s will be removed without being contacted, because it has no --peer flag.\n"+
			"If it is still running, its writers may hold a claim concurrently with writers\n"+
			"on other nodes. Stop it, and uninstall it before using it again.", name)
		if err := confirm(c, s, risk); err != nil {
			return err
		}
	}

	execution, err := bakery.Remove(c.Context, plan, name)
	if err != nil {
		return err
	}
	r.Membership = execution.Membership
	return nil
}

// WriteText implements cmdline.Document.
func (r InstallReport) WriteText(w io.Writer) error {
	var b strings.Builder
	line := func(label, format string, args ...any) { fmt.Fprintf(&b, "  "+label+"\t"+format+"\n", args...) }

	fmt.Fprintf(&b, "mesh %s\n", r.Mesh)
	verb := map[bool]string{true: "would be ", false: ""}[r.DryRun]
	if r.Membership > 0 {
		line("membership", "version %d", r.Membership)
	}
	if r.Window > 0 {
		line("window", "%s", time.Duration(r.Window*float64(time.Second)))
	}
	if len(r.Added) > 0 {
		line(verb+"added", "%s", strings.Join(r.Added, ", "))
	}
	if len(r.Upgraded) > 0 {
		line(verb+"upgraded", "%s", strings.Join(r.Upgraded, ", "))
	}
	if r.Removed != "" {
		line(verb+"removed", "%s; run compactor claim uninstall on it before it is used again", r.Removed)
	}

	if !r.DryRun && len(r.Changes) > 0 {
		line("nodes", "repaired or changed as follows")
	}
	for _, change := range r.Changes {
		line("node %s", "%s", change.Node, change.Text)
	}
	if r.DryRun && len(r.Changes) == 0 {
		line("changes", "none")
	}
	if !r.DryRun && r.Removed == "" && len(r.Added)+len(r.Upgraded)+len(r.Changes) == 0 {
		line("nodes", "all up to date")
	}
	for _, f := range r.Advice {
		line("advice", "%s", f)
	}
	return cmdline.WriteColumns(w, b.String())
}

func claimUninstallCommand(env cmdline.Env) *cli.Command {
	return &cli.Command{
		Name:      "uninstall",
		ArgsUsage: cmdline.NoArguments,
		Flags: append([]cli.Flag{
			&cli.BoolFlag{Name: "force", Usage: "uninstall even if the node is still in a mesh; its peers block until it is removed"},
			yesFlag(),
		}, cmdline.GlobalFlags()...),
		Action: cmdline.DocumentAction(env, withSession(claimUninstall)),
	}
}

// uninstallReport is the output of `claim uninstall`.
type uninstallReport struct {
	Uninstalled bool `json:"uninstalled"`
}

func (uninstallReport) WriteText(w io.Writer) error {
	return cmdline.WriteLines(w, "the bakery was uninstalled from this database\n")
}

func claimUninstall(s *session.Session, c *cli.Context) (cmdline.Document, error) {
	node, err := localNode(s, bakery.LocalNode)
	if err != nil {
		return nil, err
	}
	if err := confirm(c, s, fmt.Sprintf("This drops the bakery schema from %s, including all claims and the registry.", s.Config.Claim.Postgres)); err != nil {
		return nil, err
	}

	if err := bakery.Uninstall(c.Context, node, c.Bool("force")); err != nil {
		return nil, fmt.Errorf("uninstall: %w", err)
	}
	return uninstallReport{true}, nil
}

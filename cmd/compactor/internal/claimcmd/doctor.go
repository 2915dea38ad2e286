package claimcmd

import (
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"compactor/cmd/compactor/internal/cmdline"
	"compactor/cmd/compactor/internal/doctor"
	"compactor/cmd/compactor/internal/session"
	"compactor/internal/config"
	"compactor/internal/outcome"
	"compactor/internal/report/layout"
	"compactor/internal/runner"
	"compactor/pkg/claim/bakery"
)

func claimDoctorCommand(env cmdline.Env) *cli.Command {
	const category = "Limits:"
	return &cli.Command{
		Name:      "doctor",
		ArgsUsage: cmdline.NoArguments,
		Flags: slices.Concat(nodeFlags(), []cli.Flag{
			&cli.DurationFlag{Name: "timeout", Category: category, Usage: "wait at most `DURATION` for peers to respond", Value: 5 * time.Second},
			&cli.DurationFlag{Name: "max-skew", Category: category, Usage: "warn when clocks differ by more than `DURATION`", Value: 5 * time.Second},
			&cli.StringFlag{Name: "max-retained", Category: category, Usage: "warn when a replication slot retains more than `SIZE` of WAL", Value: "1GiB"},
		}, cmdline.GlobalFlags()),
		Action: cmdline.DocumentAction(env, withSession(func(s *session.Session, c *cli.Context) (cmdline.Document, error) {
			return claimDoctor(s, c, env)
		})),
	}
}

// DoctorReport is the output of `claim doctor`.
type DoctorReport struct {
	Healthy bool         `json:"healthy"`
	Nodes   []nodeReport `json:"nodes"`
}

type nodeReport struct {
	Node     string           `json:"node"`
	Findings []bakery.Finding `json:"findings"`
	Error    string           `json:"error,omitempty"` // why the checks could not be completed

	err error
}

func claimDoctor(s *session.Session, c *cli.Context, env cmdline.Env) (cmdline.Document, error) {
	limits, err := doctorLimits(c)
	if err != nil {
		return nil, err
	}
	nodes, err := parseNodes(c, s, bakery.LocalNode)
	if err != nil {
		return nil, err
	}

	var rep DoctorReport
	for i, d := range bakery.ExamineAll(c.Context, nodes, limits) {
		r := nodeReport{Node: nodes[i].Name, Findings: append([]bakery.Finding{}, d.Findings...), err: d.Err}
		if d.Err != nil {
			r.Error = d.Err.Error()
		}
		rep.Nodes = append(rep.Nodes, r)
	}

	worst := rep.outcome()
	rep.Healthy = worst == nil
	return cmdline.NewReport(c, env, rep, rep.format), worst
}

func doctorLimits(c *cli.Context) (l bakery.Thresholds, err error) {
	size, err := config.ParseSize(c.String("max-retained"))
	if err != nil || size <= 0 {
		return l, outcome.Usagef("--max-retained %q: use a size such as 1GiB", c.String("max-retained"))
	}

	l = bakery.Thresholds{RetainedWAL: int64(size), ClockSkew: c.Duration("max-skew"), ResponseTime: c.Duration("timeout")}
	if l.ClockSkew <= 0 || l.ResponseTime <= 0 {
		return l, outcome.Usagef("--max-skew and --timeout: use more than 0s")
	}
	return l, nil
}

// outcome returns the most severe error, which determines the exit code, or nil if all nodes are
// healthy.
func (r DoctorReport) outcome() error {
	var errs []error
	var found doctor.FindingsError
	for _, n := range r.Nodes {
		if n.err != nil {
			errs = append(errs, runner.ClassifyClaimError(n.err))
		}
		for _, f := range n.Findings {
			if f.Severity == bakery.Error {
				found.Errors++
			} else {
				found.Warnings++
			}
		}
	}

	if found.Errors+found.Warnings > 0 {
		errs = append(errs, &found)
	}
	return outcome.MostSevere(errs...)
}

func (r DoctorReport) format(o layout.Options) string {
	var checks []doctor.Check
	for _, n := range r.Nodes {
		add := func(verdict doctor.Verdict, name, message, remedy string) {
			checks = append(checks, doctor.Check{Component: "node " + n.Node, Name: name, Verdict: verdict, Message: message, Remedy: remedy})
		}
		for _, f := range n.Findings {
			add(doctor.Verdict(f.Severity), f.Code, f.Text, f.Remedy)
		}
		if n.err != nil {
			add(doctor.Failed, "bakery", n.Error, "")
		} else if len(n.Findings) == 0 {
			add(doctor.OK, "bakery", "no problems found", "")
		}
	}
	return doctor.Format(checks, o)
}

package claimcmd

import (
	"cmp"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"compactor/cmd/compactor/internal/cmdline"
	"compactor/cmd/compactor/internal/session"
	"compactor/internal/result"
	"compactor/pkg/claim"
)

func claimStatusCommand(env cmdline.Env) *cli.Command {
	return &cli.Command{
		Name:      "status",
		ArgsUsage: cmdline.TableArgsUsage,
		Flags:     claimFlagSet(),
		Action:    cmdline.DocumentAction(env, claimStatus),
	}
}

// statusReport is the output of `claim status` and `claim list`.
type statusReport struct {
	Tables []tableStatus `json:"tables"`
}

type tableStatus struct {
	Table     string           `json:"table,omitempty"` // empty in `claim list`
	Mode      string           `json:"mode"`
	Key       string           `json:"key"`
	NamesFrom string           `json:"names_from,omitempty"` // empty in `claim list`
	Holder    *claimantStatus  `json:"holder"`               // nil if the claim is free
	Waiters   []claimantStatus `json:"waiters"`
	Notes     []string         `json:"notes,omitempty"`
}

type claimantStatus struct {
	claim.Contender

	Elapsed result.Seconds `json:"seconds"` // 0 if unknown
}

func claimStatus(c *cli.Context, env cmdline.Env) (cmdline.Document, error) {
	idents, err := cmdline.ParseTableArgs(c)
	if err != nil {
		return nil, err
	}

	s, err := session.Open(c, env, session.Options{Catalog: session.CatalogOptional})
	if err != nil {
		return nil, err
	}
	defer s.Close()
	if err := connect(c, s, 0); err != nil {
		return nil, err
	}

	rep := statusReport{}
	for _, typed := range idents {
		tbl, err := resolveClaimedTable(c.Context, s, typed)
		if err != nil {
			return nil, err
		}
		st, err := s.Runner.Claimer.Status(c.Context, tbl.key)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", tbl.name, err)
		}
		rep.Tables = append(rep.Tables, newTableStatus(tbl.name, tbl.namesFrom, st))
	}
	return rep, nil
}

func newTableStatus(name, source string, st claim.Status) tableStatus {
	out := tableStatus{
		Table: name, Mode: string(st.Mode), Key: st.Reference, NamesFrom: source,
		Waiters: []claimantStatus{}, Notes: st.Notes,
	}

	toStatus := func(p claim.Contender) claimantStatus { return claimantStatus{p, result.Seconds(p.Duration)} }
	if st.Holder != nil {
		out.Holder = new(toStatus(*st.Holder))
	}
	for _, w := range st.Waiters {
		out.Waiters = append(out.Waiters, toStatus(w))
	}
	return out
}

func (r statusReport) WriteText(w io.Writer) error {
	var b strings.Builder
	if len(r.Tables) == 0 {
		b.WriteString("no table has a claim\n")
	}
	for _, t := range r.Tables {
		fmt.Fprintf(&b, "%s\n  mode\t%s\n", cmp.Or(t.Table, t.Key), t.Mode)
		if t.NamesFrom != "" {
			fmt.Fprintf(&b, "  key\t%s (names from the %s)\n", t.Key, t.NamesFrom)
		}
		holder := "nobody"
		if t.Holder != nil {
			holder = t.Holder.describe()
		}
		fmt.Fprintf(&b, "  holder\t%s\n", holder)
		for _, p := range t.Waiters {
			fmt.Fprintf(&b, "  waiting\t%s\n", p.describe())
		}
		for _, n := range t.Notes {
			fmt.Fprintf(&b, "  note\t%s\n", n)
		}
	}
	return cmdline.WriteColumns(w, b.String())
}

func (s claimantStatus) describe() string {
	pid := ""
	if s.PID != 0 {
		pid = strconv.FormatInt(s.PID, 10)
	}
	var details []string
	for _, field := range [][2]string{{"role", s.Role}, {"node", s.Node}, {"ticket", s.Ticket}, {"server process", pid}} {
		if field[1] != "" {
			details = append(details, field[0]+" "+field[1])
		}
	}

	text := cmp.Or(s.Name, "unknown")
	if len(details) > 0 {
		text += " (" + strings.Join(details, ", ") + ")"
	}
	if s.Elapsed > 0 {
		since := map[bool]string{true: ", for at least ", false: ", for "}[s.IsLowerBound]
		text += since + time.Duration(s.Elapsed).Round(100*time.Millisecond).String()
	}
	if s.Detail != "" {
		text += ", " + s.Detail
	}
	return text
}

func claimListCommand(env cmdline.Env) *cli.Command {
	return &cli.Command{
		Name:      "list",
		ArgsUsage: cmdline.NoArguments,
		Flags:     cmdline.GlobalFlags(),
		Action:    cmdline.DocumentAction(env, withSession(claimList)),
	}
}

func claimList(s *session.Session, c *cli.Context) (cmdline.Document, error) {
	mesh, err := openMesh(c.Context, s)
	if err != nil {
		return nil, err
	}
	all, err := mesh.List(c.Context)
	if err != nil {
		return nil, fmt.Errorf("list claims: %w", err)
	}

	rep := statusReport{Tables: []tableStatus{}}
	for _, st := range all {
		rep.Tables = append(rep.Tables, newTableStatus("", "", st))
	}
	return rep, nil
}

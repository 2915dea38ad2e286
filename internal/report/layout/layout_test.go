package layout

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestText_WrapsRowsButNotCommands(t *testing.T) {
	out := New(Options{Width: 30})
	out.Gap()
	out.Heading("db.t", Span{Act, "a person must act"})
	out.Rows([]Row{
		{Label: "compact", Status: "failed", Text: "the file is missing; run compactor check --config 'my lake.yaml' db.t, and wait"},
		{},
		{},
		{Label: "undo", Text: "compactor ttl --undo --since 2027-01-10 db.t", IsCommand: true},
	})
	out.Gap()

	assert.Equal(t, `db.t: a person must act
  compact  failed: the file is
           missing; run
           compactor check --config 'my lake.yaml' db.t,
           and wait

  undo     compactor ttl --undo --since 2027-01-10 db.t
`, out.String())
}

func TestText_ColorChangesNoWord(t *testing.T) {
	write := func(o Options) string {
		out := New(o)
		out.Heading("tablé", Span{Act, "a person must act on 2"}, Span{Done, "34 healthy"})
		out.Grid([]Column{{Title: "STEP", Cells: []Span{{Removal, "ttl"}}}, {Title: "N", Cells: []Span{{Plain, "\x1b[5m"}}}})
		return out.String()
	}

	colored := write(Options{Width: 24, Color: true})
	assert.Contains(t, colored, "\x1b[1mtablé\x1b[0m: \x1b[1;31ma person must\x1b[0m\n  \x1b[1;31mact on 2\x1b[0m, \x1b[32m34 healthy\x1b[0m\n")
	colors := strings.NewReplacer("\x1b[0m", "", "\x1b[1m", "", "\x1b[1;31m", "", "\x1b[32m", "", "\x1b[1;35m", "")
	assert.Equal(t, write(Options{Width: 24}), colors.Replace(colored))
	assert.NotContains(t, write(Options{}), "\x1b")
}

func TestBar_ShowsEveryPart(t *testing.T) {
	assert.Equal(t, "█", Bar(1, 1e9))
	assert.Equal(t, strings.Repeat("█", 10), Bar(50, 100))
}

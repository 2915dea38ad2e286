package formal

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// verdict is the expected or actual outcome of a search.
type verdict string

const (
	holds    verdict = "holds"
	violated verdict = "violated"
	reached  verdict = "reached"
)

// expectation pairs a property with its expected verdict.
type expectation struct {
	Property string
	Want     verdict
}

// configuration is one paragraph of the configurations file.
type configuration struct {
	Name         string
	Tag          string   // "", "extra" or "long".
	Model        string   // Name of the model's file, without extension.
	Switches     []string // -D switches.
	Expectations []expectation
}

// parseConfigurations parses the configurations file, whose header documents the format.
func parseConfigurations(source string) (configs []configuration, err error) {
	for i, line := range strings.Split(source, "\n") {
		fields := strings.Fields(line)
		if len(fields) == 0 || strings.HasPrefix(fields[0], "#") {
			continue
		}
		if strings.HasPrefix(line, " ") {
			err = addExpectations(configs, fields)
		} else {
			configs, err = addConfiguration(configs, line)
		}
		if err != nil {
			return nil, fmt.Errorf("line %d: %w", i+1, err)
		}
	}

	for _, c := range configs {
		if len(c.Expectations) == 0 {
			return nil, fmt.Errorf("configuration %s has no expectations", c.Name)
		}
	}
	return configs, nil
}

func addConfiguration(configs []configuration, line string) ([]configuration, error) {
	title, rest, found := strings.Cut(line, ":")
	words, settings := strings.Fields(title), strings.Fields(rest)
	if !found || len(words) == 0 || len(words) > 2 || len(settings) == 0 {
		return nil, fmt.Errorf("%q is not of the form name [tag]: model switches", line)
	}

	c := configuration{Name: words[0], Model: settings[0], Switches: settings[1:]}
	if len(words) == 2 {
		c.Tag = strings.Trim(words[1], "[]")
		if c.Tag != "extra" && c.Tag != "long" {
			return nil, fmt.Errorf("unknown tag %s", words[1])
		}
	}
	for _, s := range c.Switches {
		if !strings.HasPrefix(s, "-D") {
			return nil, fmt.Errorf("switch %s does not begin with -D", s)
		}
	}
	if slices.ContainsFunc(configs, func(o configuration) bool { return o.Name == c.Name }) {
		return nil, fmt.Errorf("configuration %s appears twice", c.Name)
	}
	return append(configs, c), nil
}

func addExpectations(configs []configuration, fields []string) error {
	if len(configs) == 0 {
		return fmt.Errorf("%q appears before any configuration", strings.Join(fields, " "))
	}
	want := map[string]verdict{"holds": holds, "violated": violated, "reaches": reached}[fields[0]]
	if want == "" || len(fields) < 2 {
		return fmt.Errorf("%q is not a valid expectation", strings.Join(fields, " "))
	}

	c := &configs[len(configs)-1]
	for _, p := range fields[1:] {
		if slices.ContainsFunc(c.Expectations, func(e expectation) bool { return e.Property == p }) {
			return fmt.Errorf("property %s appears twice in %s", p, c.Name)
		}
		if strings.HasPrefix(p, "Probe") != (want == reached) {
			return fmt.Errorf("%s %s: a probe is reached, a property holds or is violated", fields[0], p)
		}
		c.Expectations = append(c.Expectations, expectation{Property: p, Want: want})
	}
	return nil
}

// The configurations file may refer only to models, properties and switches that exist.
func TestConfigurations_WellFormed(t *testing.T) {
	configs := loadConfigurations(t)
	declared := map[string]string{}
	for _, model := range []string{"claims", "partition"} {
		for _, part := range []string{"", "_network", "_properties"} {
			source, err := os.ReadFile(model + part + ".pml")
			if err != nil {
				t.Fatal(err)
			}
			declared[model] += string(source)
		}
	}

	for _, c := range configs {
		source, ok := declared[c.Model]
		if !ok {
			t.Errorf("%s: no model %s", c.Name, c.Model)
		}
		for _, e := range c.Expectations {
			if !strings.Contains(source, "ltl "+e.Property+" ") && !strings.Contains(source, "(END_"+e.Property+")") &&
				!strings.Contains(source, "END_"+e.Property+"\n") {
				t.Errorf("%s: model %s does not declare %s", c.Name, c.Model, e.Property)
			}
		}
		for _, s := range c.Switches {
			name, _, _ := strings.Cut(strings.TrimPrefix(s, "-D"), "=")
			if !regexp.MustCompile(`\b` + name + `\b`).MatchString(source) {
				t.Errorf("%s: model %s has no switch %s", c.Name, c.Model, s)
			}
		}
	}
}

func loadConfigurations(t *testing.T) []configuration {
	t.Helper()
	source, err := os.ReadFile("configurations")
	if err != nil {
		t.Fatal(err)
	}
	configs, err := parseConfigurations(string(source))
	if err != nil {
		t.Fatal(err)
	}
	return configs
}

func TestParseConfigurations_InvalidInput(t *testing.T) {
	for source, want := range map[string]string{
		"a: m\n  holds P\na: m\n  holds P":    "line 3: configuration a appears twice",
		"a: m\n  holds P\n  violated P":       "line 3: property P appears twice in a",
		"a: m\n  proves P":                    `line 2: "proves P" is not a valid expectation`,
		"a: m\n  holds":                       `line 2: "holds" is not a valid expectation`,
		"a: m\n  holds ProbeX":                "line 2: holds ProbeX: a probe is reached, a property holds or is violated",
		"a: m\n  reaches P":                   "line 2: reaches P: a probe is reached, a property holds or is violated",
		"  holds P":                           `line 1: "holds P" appears before any configuration`,
		"a m":                                 `line 1: "a m" is not of the form name [tag]: model switches`,
		"a: ":                                 `line 1: "a: " is not of the form name [tag]: model switches`,
		"a [slow]: m":                         "line 1: unknown tag [slow]",
		"a: m X=1":                            "line 1: switch X=1 does not begin with -D",
		"a: m\n":                              "configuration a has no expectations",
		"# only\na: m\n\nb: m\n  holds P\n":   "configuration a has no expectations",
		"a [long]: m -DX\n  holds P\n  bogus": `line 3: "bogus" is not a valid expectation`,
	} {
		if _, err := parseConfigurations(source); err == nil || err.Error() != want {
			t.Errorf("%q: got %v, want %s", source, err, want)
		}
	}
}

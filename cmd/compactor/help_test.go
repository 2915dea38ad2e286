package main

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/urfave/cli/v2"

	"compactor/cmd/compactor/internal/cmdline"
	"compactor/internal/outcome"
)

// mustRunCLI runs compactor with an empty environment and returns its standard output.
func mustRunCLI(t *testing.T, args ...string) string {
	t.Helper()
	var stdout, stderr strings.Builder
	require.NoError(t, run(t.Context(), cmdline.Env{
		Args:   append([]string{"compactor"}, args...),
		Getenv: func(string) (string, bool) { return "", false },
		Stdout: &stdout, Stderr: &stderr,
	}), "%v: %s%s", args, &stdout, &stderr)
	return stdout.String()
}

// commandNames returns the full name of every command and subcommand.
func commandNames() (names []string) {
	for _, cmd := range newApp(cmdline.Env{}).Commands {
		names = append(names, cmd.Name)
		for _, sub := range cmd.Subcommands {
			names = append(names, cmd.Name+" "+sub.Name)
		}
	}
	return names
}

func TestHelp_PagesFitAndHaveValidExamples(t *testing.T) {
	t.Parallel()
	for _, name := range slices.Concat([]string{""}, commandNames(), helpTopics()) {
		for row := range strings.SplitSeq(mustRunCLI(t, strings.Fields("help "+name)...), "\n") {
			assert.LessOrEqual(t, utf8.RuneCountInString(row), helpWidth, row)
		}

		help := helpTextFor(strings.Fields(name)...)
		require.NotEmpty(t, help.summary, name)
		require.Contains(t, help.examples, "compactor ", name)
		for _, example := range strings.Split(help.examples, "compactor ")[1:] {
			parsed := parseCommandLine(newApp(cmdline.Env{}), strings.Fields(example))
			for _, arg := range parsed.flagArgs {
				matches := func(f cli.Flag) bool { return slices.Contains(f.Names(), strings.TrimLeft(arg[0], "-")) }
				assert.True(t, slices.ContainsFunc(parsed.flags, matches), "unknown flag %s in %q", arg[0], example)
			}
		}
	}
}

func TestHelp_ListsEveryCommand(t *testing.T) {
	t.Parallel()
	mainPage := mustRunCLI(t, "--help")
	require.Regexp(t, `Common commands:\n  run .*\n  inspect .*\n  history .*\n  compact `, mainPage)
	require.NotContains(t, mainPage, "target-size-mb")

	for _, name := range commandNames() {
		parent, sub, ok := strings.Cut(name, " ")
		require.Equal(t, 1, strings.Count(mainPage, "\n  "+parent+" "), name)
		if ok {
			require.Contains(t, mustRunCLI(t, parent, "-h"), "\n  "+sub+" ")
		}

		page := mustRunCLI(t, strings.Fields(name+" --help")...)
		require.Equal(t, mustRunCLI(t, strings.Fields("help "+name)...), page)
		require.NotContains(t, page, "--log-format", "global flags are listed once")
	}
}

func TestHelp_DefaultsAndExitCodes(t *testing.T) {
	t.Parallel()
	want := map[string][]string{
		"compact": {"512MiB", "75%", "180%", "(default: 5)", "0.3", "rewrite-data-files", "-n, --dry-run"},
		"flags":   {"10m", "15s", "-c, --config FILE", "-v, --verbose", "--log-format"},
	}
	for _, rule := range outcome.ExitCodes() {
		want["exit-codes"] = append(want["exit-codes"], fmt.Sprintf(" %d %s", rule.ExitCode, rule.Meaning))
	}

	for name, phrases := range want {
		page := strings.Join(strings.Fields(mustRunCLI(t, "help", name)), " ")
		require.NotContains(t, page, "%!")
		for _, phrase := range phrases {
			require.Contains(t, page, phrase)
		}
	}
}

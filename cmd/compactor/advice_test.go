package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/urfave/cli/v2"

	"compactor/cmd/compactor/internal/cmdline"
)

// adviceAudiences maps the source files that mention flags to the commands that print those messages. The longest
// prefix of a path applies.
var adviceAudiences = map[string][]string{
	"pkg/maintenance/check.go":                   {"check"},
	"pkg/maintenance/erasure.go":                 {"run"},
	"pkg/maintenance/inspect.go":                 {"inspect"},
	"internal/step/distributed":                  {"compact"},
	"internal/catalog":                           {"run", "check", "repair", "inspect", "doctor"},
	"internal/check":                             {"check"},
	"internal/check/advice.go":                   {"repair"}, // It assembles that command.
	"internal/check/contents.go":                 {"check", "repair"},
	"internal/check/detached.go":                 {"expire"},
	"internal/check/rewrite.go":                  {"compact"},
	"internal/commit":                            {"compact", "run"},
	"internal/config":                            {"run"},
	"cmd/compactor/internal/doctor":              {"doctor"},
	"internal/engine":                            {"compact", "run", "work"},
	"internal/step/statistics/stats":             {"statistics", "run"},
	"internal/gc":                                {"orphans", "run"},
	"internal/gc/cleanup_trash.go":               {"expire", "run"},
	"internal/iceberg":                           {"compact", "run"},
	"internal/inspect":                           {"inspect"},
	"internal/limits":                            {"run", "check", "repair", "inspect"},
	"internal/report/metrics":                    {"run"},
	"internal/catalog/ownership":                 {"orphans", "run"},
	"internal/catalog/ownership/otherformats.go": {"compact", "expire", "orphans", "manifests", "statistics", "run", "repair", "publish"},
	"internal/catalog/ownership/unresolved.go":   {"repair"},
	"internal/catalog/ownership/othertables.go":  {"orphans"},
	"internal/parquet":                           {"compact", "run"},
	"internal/planner":                           {"compact", "run", "tasks"},
	"internal/report":                            {"run"},
	"internal/report/check.go":                   {"check"},
	"internal/report/inventory.go":               {"inspect"},
	"internal/report/compact.go":                 {"compact", "run"},
	"internal/report/expire.go":                  {"expire", "run"},
	"internal/report/orphans.go":                 {"orphans", "run"},
	"internal/report/repair.go":                  {"repair"},
	"internal/report/trash.go":                   {"restore"},
	"internal/runner":                            {"run", "compact", "expire", "orphans", "manifests", "statistics"},
	"internal/step/compact":                      {"compact", "run"},
	"internal/step/expire":                       {"expire", "run", "repair"},
	"internal/step/restore":                      {"restore"},
	"internal/step/repair":                       {"repair"},
	"internal/step/undrop":                       {"ttl"},
	"internal/store":                             {"run", "check", "repair"},
	"internal/gc/streams/converter.go":           {"compact", "run"},
	"internal/gc/streams/summarykeys.go":         {"expire", "run", "repair"},
	"internal/gc/streams/writers.go":             {"expire", "orphans", "run", "repair"},
	"internal/trash":                             {"restore"},
	"pkg/claim/bakery":                           {"claim install"},
	"pkg/claim/server.go":                        {"claim exec"},
	"cmd/compactor":                              {"run"},
	"cmd/compactor/check.go":                     {"check"},
	"cmd/compactor/internal/claimcmd/doctor.go":  {"claim doctor"},
	"cmd/compactor/internal/claimcmd/exec.go":    {"claim exec"},
	"cmd/compactor/internal/claimcmd/install.go": {"claim install"},
	"cmd/compactor/internal/claimcmd/nodes.go":   {"claim install"},
	"cmd/compactor/internal/claimcmd/release.go": {"claim release"},
	"cmd/compactor/internal/coldfront":           {}, // ColdFront's command line has its own parser.
	"cmd/compactor/compact.go":                   {"compact"},
	"cmd/compactor/internal/claimcmd/confirm.go": {"claim release", "claim uninstall"},
	"cmd/compactor/internal/cmdline/flags.go":    {}, // It lists the flags of any command.
	"internal/config/variables.go":               {}, // It compares variables with the flags of any command.
	"cmd/compactor/demo.go":                      {}, // Its own test runs the commands that it prints.
	"cmd/compactor/keyflags.go":                  {}, // It has help texts for many commands.
	"cmd/compactor/doctor.go":                    {"doctor"},
	"cmd/compactor/expire.go":                    {"expire"},
	"cmd/compactor/history.go":                   {"history"},
	"cmd/compactor/inspect.go":                   {}, // Its own test runs the command that it prints.
	"cmd/compactor/inspect_html.go":              {"inspect"},
	"cmd/compactor/orphans.go":                   {"orphans"},
	"cmd/compactor/repair.go":                    {"repair"},
	"cmd/compactor/restore.go":                   {"restore"},
	"cmd/compactor/ttl.go":                       {"ttl"},
}

var (
	mentionedFlag = regexp.MustCompile(`(?:^|[\s(])--([a-z][a-z0-9-]*)`)
	// namedCommand matches the text before a flag that is part of a printed command.
	namedCommand = regexp.MustCompile(`.*\b(compactor|aws) ([a-z0-9]+(?: [a-z]+)?)[^;,()\n]*$`)
	// namedStep matches the text before a flag that is attributed to a step, as in "compact --rewrite-all".
	namedStep = regexp.MustCompile(`\b(compact|repair|ttl) (?:with )?--(?:[^;,()\n]* --)?$`)
	// namedKey matches the text before a flag that is only an alternative to a configuration key.
	namedKey = regexp.MustCompile(`[a-z]\.[a-z0-9_]+(?: \(|, )--$`)
)

func TestAdvice_NamesFlagsOfItsCommand(t *testing.T) {
	t.Parallel()
	flags := map[string][]string{}
	collectFlags(flags, "", newApp(cmdline.Env{}).Commands)

	checked := 0
	for file, messages := range sourceMessages(t) {
		for _, message := range messages {
			for _, at := range mentionedFlag.FindAllStringSubmatchIndex(message, -1) {
				flag := message[at[2]:at[3]]
				if strings.HasSuffix(flag, "-s3") { // The suffixes of S3's directory buckets and table buckets.
					continue
				}
				for _, command := range intendedCommands(t, flags, file, message[:at[2]]) {
					assert.True(t, slices.Contains(flags[command], flag), "%s: %s has no --%s: %s", file, command, flag, message)
					checked++
				}
			}
		}
	}
	require.Greater(t, checked, 200)
}

func collectFlags(flags map[string][]string, parent string, commands []*cli.Command) {
	for _, c := range commands {
		names := []string{"help"}
		for _, f := range c.Flags {
			names = append(names, f.Names()...)
		}
		flags[parent+c.Name] = names
		collectFlags(flags, c.Name+" ", c.Subcommands)
	}
}

// intendedCommands returns the commands that must have a flag, given the text before it in a message of a file.
func intendedCommands(t *testing.T, flags map[string][]string, file, before string) []string {
	if m := namedCommand.FindStringSubmatch(before); m != nil {
		switch word, _, _ := strings.Cut(m[2], " "); {
		case m[1] == "aws":
			return nil
		case flags[m[2]] != nil:
			return []string{m[2]}
		case flags[word] != nil:
			return []string{word}
		}
	}

	if m := namedStep.FindStringSubmatch(before); m != nil {
		return []string{m[1]}
	}

	for prefix := file; prefix != ""; prefix = prefix[:len(prefix)-1] {
		if commands, found := adviceAudiences[prefix]; found {
			// A scheduled run is configured with keys.
			return slices.DeleteFunc(slices.Clone(commands), func(c string) bool { return c == "run" && len(commands) > 1 && namedKey.MatchString(before) })
		}
	}
	t.Errorf("%s mentions a flag; add it to adviceAudiences", file)
	return nil
}

// sourceMessages returns the strings in the source of compactor by file, with concatenations joined.
func sourceMessages(t *testing.T) map[string][]string {
	const root = "../../"
	messages := map[string][]string{}
	require.NoError(t, filepath.WalkDir(root, func(path string, _ fs.DirEntry, err error) error {
		name := strings.TrimPrefix(filepath.ToSlash(path), root)
		if err != nil || !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go") || strings.HasPrefix(name, "internal/testing") {
			return err
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		require.NoError(t, err)

		var visit func(ast.Node) bool
		visit = func(n ast.Node) bool {
			text, operands := flatten(n)
			if len(operands) == 1 && operands[0] == n {
				return true
			}
			messages[name] = append(messages[name], text)
			for _, operand := range operands {
				ast.Inspect(operand, visit)
			}
			return false
		}
		ast.Inspect(file, visit)
		return nil
	}))
	return messages
}

// flatten returns the text of a concatenation, with X in place of each operand that is not a literal, and those operands.
func flatten(n ast.Node) (string, []ast.Node) {
	if literal, ok := n.(*ast.BasicLit); ok {
		text, _ := strconv.Unquote(literal.Value) // A number has no text.
		return text, nil
	}
	if sum, ok := n.(*ast.BinaryExpr); ok && sum.Op == token.ADD {
		left, leftOperands := flatten(sum.X)
		right, rightOperands := flatten(sum.Y)
		return left + right, append(leftOperands, rightOperands...)
	}
	if command := builtCommand(n); command != "" {
		return "compactor " + command + " X", nil
	}
	return "X", []ast.Node{n}
}

// builtCommand returns the name of the command whose line a call returns, such as "check" for r.command("check"), or "".
func builtCommand(n ast.Node) string {
	call, ok := n.(*ast.CallExpr)
	if !ok {
		return ""
	}
	method, ok := call.Fun.(*ast.SelectorExpr)
	if !ok {
		return ""
	}
	if method.Sel.Name == "repairCommand" {
		return "repair"
	}
	if !slices.Contains([]string{"On", "Command", "command", "commandOnBranch"}, method.Sel.Name) {
		return ""
	}
	for _, arg := range call.Args {
		if literal, ok := arg.(*ast.BasicLit); ok {
			return strings.Trim(literal.Value, `"`)
		}
	}
	return ""
}

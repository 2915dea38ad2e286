package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/outcome"
)

const runbook = "docs/guides/troubleshooting.md"

// The runbook covers every exit code, error-level log message and alert.
func TestRunbook_IsComplete(t *testing.T) {
	t.Parallel()
	content := readPage(t, runbook)
	for _, r := range outcome.ExitCodes() {
		require.Contains(t, content, fmt.Sprintf("\n### %d\n", r.ExitCode))
	}

	messages := errorMessages(t)
	require.Contains(t, messages, "step failed")
	require.Contains(t, messages, "group failed")
	require.Contains(t, messages, "group was not rewritten")
	for message, position := range messages {
		require.Contains(t, content, "\n| `"+message+"` |", "logged at %s", position)
	}

	raw, err := os.ReadFile(filepath.Join(repoRoot, "configs/prometheus/alerts.yaml"))
	require.NoError(t, err)
	for _, m := range regexp.MustCompile(`alert: (\S+)`).FindAllStringSubmatch(string(raw), -1) {
		require.True(t, strings.Contains(content, "`"+m[1]+"`"), "alert %s", m[1])
	}
}

// The runbook lists only messages that compactor logs.
func TestRunbook_HasNoStaleMessages(t *testing.T) {
	t.Parallel()
	_, content, ok := strings.Cut(readPage(t, runbook), "## Error messages\n")
	require.True(t, ok)
	content, _, ok = strings.Cut(content, "\n## ")
	require.True(t, ok)

	var documented []string
	for _, m := range regexp.MustCompile("(?m)^\\| `([^`]+)` \\|").FindAllStringSubmatch(content, -1) {
		documented = append(documented, m[1])
	}
	require.ElementsMatch(t, slices.Collect(maps.Keys(errorMessages(t))), documented)
}

// errorMessages parses the source code and maps each error-level log message to the position of the
// function that logs it.
func errorMessages(t *testing.T) map[string]string {
	t.Helper()
	out := map[string]string{}
	for _, dir := range []string{"cmd/compactor", "pkg", "internal"} {
		require.NoError(t, filepath.WalkDir(filepath.Join(repoRoot, dir), func(path string, d fs.DirEntry, err error) error {
			if err != nil || d.IsDir() || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
				return err
			}

			fset := token.NewFileSet()
			file, err := parser.ParseFile(fset, path, nil, 0)
			if err != nil {
				return err
			}
			ast.Inspect(file, func(n ast.Node) bool {
				if f, ok := n.(*ast.FuncDecl); ok && f.Body != nil {
					for _, message := range errorMessagesIn(t, f.Body) {
						out[message] = fmt.Sprint(fset.Position(f.Pos()))
					}
				}
				return true
			})
			return nil
		}))
	}
	return out
}

// errorMessagesIn returns the error-level log messages of a function body. The message is usually
// the Msg argument in the statement that calls Error. If that statement only selects the level, the
// message is a string literal in the same statement, or else the function's only Msg argument.
func errorMessagesIn(t *testing.T, body *ast.BlockStmt) []string {
	t.Helper()
	var out []string
	levelOnly := false
	ast.Inspect(body, func(n ast.Node) bool {
		switch n.(type) {
		case *ast.ExprStmt, *ast.AssignStmt:
		default:
			return true
		}
		if !callsLoggerError(n) {
			return true
		}

		found := stringLiterals(n, "Msg")
		if len(found) == 0 {
			found = stringLiterals(n, "")
		}
		levelOnly = levelOnly || len(found) == 0
		out = append(out, found...)
		return true
	})

	if levelOnly {
		all := stringLiterals(body, "Msg")
		require.Len(t, all, 1, "cannot determine which message is logged at error level")
		out = append(out, all...)
	}
	return out
}

// callsLoggerError reports whether a statement calls Error on a logger, as opposed to an error
// value. Loggers are recognized by name.
func callsLoggerError(n ast.Node) bool {
	found := false
	ast.Inspect(n, func(n ast.Node) bool {
		if _, inner := n.(*ast.FuncLit); inner {
			return false // Its statements are visited separately.
		}
		call, ok := n.(*ast.CallExpr)
		if !ok || len(call.Args) > 0 {
			return true
		}
		if sel, ok := call.Fun.(*ast.SelectorExpr); ok && sel.Sel.Name == "Error" {
			name := ""
			switch x := sel.X.(type) {
			case *ast.Ident:
				name = x.Name
			case *ast.SelectorExpr:
				name = x.Sel.Name
			}
			found = found || strings.EqualFold(name, "log") || strings.EqualFold(name, "logger")
		}
		return true
	})
	return found
}

// stringLiterals returns the string literals in n that are passed to method. If method is empty, it
// returns the literals outside any call.
func stringLiterals(n ast.Node, method string) []string {
	var out []string
	ast.Inspect(n, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.FuncLit:
			return false
		case *ast.CallExpr:
			if sel, ok := n.Fun.(*ast.SelectorExpr); ok && method != "" && sel.Sel.Name == method && len(n.Args) == 1 {
				if lit, ok := n.Args[0].(*ast.BasicLit); ok {
					out = append(out, unquote(lit))
				}
			}
			return method != ""
		case *ast.BasicLit:
			if method == "" && n.Kind == token.STRING {
				out = append(out, unquote(n))
			}
		}
		return true
	})
	return out
}

func unquote(lit *ast.BasicLit) string {
	s, err := strconv.Unquote(lit.Value)
	if err != nil {
		return lit.Value
	}
	return s
}

// Every form of log statement is recognized, and err.Error() is ignored.
func TestErrorMessagesIn_RecognizesLogStatements(t *testing.T) {
	t.Parallel()
	for source, want := range map[string][]string{
		`log.Error().Err(err).Str("table", name).Msg("one")`:                             {"one"},
		`s.cfg.Logger.Error().Msg("two")`:                                                {"two"},
		`event, what = r.opts.Logger.Error().Err(err), "three"; event.Msg(what)`:         {"three"},
		`e := c.m.Log.Error(); if x { e = c.m.Log.Warn() }; e.Str("a", "b").Msg("four")`: {"four"},
		`say(err.Error(), "five")`:                                                       nil,
		`log.Warn().Msg("six")`:                                                          nil,
	} {
		file, err := parser.ParseFile(token.NewFileSet(), "x.go", "package x\nfunc f() {"+source+"\n}", 0)
		require.NoError(t, err)
		require.Equal(t, want, errorMessagesIn(t, file.Decls[0].(*ast.FuncDecl).Body), source)
	}
}

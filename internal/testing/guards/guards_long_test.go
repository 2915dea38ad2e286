//go:build long

package guards

import (
	"cmp"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestGuards_CoveredByTests disables each guard in turn and expects its test to fail.
//
// Compiling takes far longer than the tests, so one binary per package holds all mutations. The name under which
// it is started selects one of them, also in the processes that a test starts from it.
func TestGuards_CoveredByTests(t *testing.T) {
	dir := t.TempDir()
	nameOf := func(i int) string { return filepath.Join(dir, fmt.Sprintf("guard-%d.test", i)) }

	switches := map[string][]insertion{} // by file
	isSwitched := make([]bool, len(guards))
	for i, g := range guards {
		var m insertion
		m, isSwitched[i] = g.switchFor(t, nameOf(i))
		if isSwitched[i] {
			switches[g.file] = append(switches[g.file], m)
		}
	}
	sources := map[string]string{}
	for file, insertions := range switches {
		sources[file] = withInsertions(readSource(t, file), `guardos "os"`, insertions)
	}

	binaries := map[string]string{} // by package
	for i, g := range guards {
		t.Run(g.name, func(t *testing.T) {
			pkg := path.Clean(cmp.Or(g.pkg, path.Dir(g.file)))
			switch {
			case !isSwitched[i]:
				own := maps.Clone(sources)
				own[g.file] = g.disabledSource(t)
				buildTests(t, pkg, "long,interop", own, nameOf(i))
			case binaries[pkg] == "":
				buildTests(t, pkg, "long,interop", sources, nameOf(i))
				binaries[pkg] = nameOf(i)
			default:
				require.NoError(t, os.Link(binaries[pkg], nameOf(i)))
			}

			test := exec.CommandContext(t.Context(), nameOf(i), "-test.failfast", "-test.timeout=10m", "-test.run", g.test)
			test.Dir = filepath.Join(root, pkg)
			out, err := test.CombinedOutput()
			require.Error(t, err, "no test failed with the guard disabled: %s", out)
			require.Contains(t, string(out), "--- FAIL: ", "the binary failed, but not because of a test failure")
			t.Logf("%s fails", g.test)
		})
	}
}

// switchFor returns a first statement for the guard's function. In a test binary with the given name, it runs a copy
// of the function with the guard disabled. The result is false if the guard is not inside a function.
func (g guard) switchFor(t *testing.T, program string) (insertion, bool) {
	source := readSource(t, g.file)
	files := token.NewFileSet()
	parsed, err := parser.ParseFile(files, g.file, source, parser.SkipObjectResolution)
	require.NoError(t, err)
	offset := func(pos token.Pos) int { return files.Position(pos).Offset }

	for _, decl := range parsed.Decls {
		function, ok := decl.(*ast.FuncDecl)
		if !ok {
			continue
		}
		start := offset(function.Body.Pos())
		body := source[start:offset(function.Body.End())]
		if !strings.Contains(body, g.snippet) {
			continue
		}

		results := source[offset(function.Type.Params.End()):start]
		call := "func()" + results + strings.Replace(body, g.snippet, g.replacement, 1) + "()"
		statement := "return " + call
		if function.Type.Results == nil {
			statement = call + "; return"
		}
		return insertion{start + 1, fmt.Sprintf("\nif guardos.Args[0] == %q { %s }\n", program, statement)}, true
	}
	return insertion{}, false
}

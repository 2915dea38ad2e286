//go:build long

package guards

import (
	"cmp"
	"encoding/json"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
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

	switches := map[string][]mutation{} // by file
	isSwitched := make([]bool, len(guards))
	for i, g := range guards {
		var m mutation
		m, isSwitched[i] = g.switchFor(t, nameOf(i))
		if isSwitched[i] {
			switches[g.file] = append(switches[g.file], m)
		}
	}
	sources := map[string]string{}
	for file, mutations := range switches {
		sources[file] = withSwitches(t, file, mutations)
	}

	binaries := map[string]string{} // by package
	for i, g := range guards {
		t.Run(g.name, func(t *testing.T) {
			pkg := path.Clean(cmp.Or(g.pkg, path.Dir(g.file)))
			switch {
			case !isSwitched[i]:
				own := maps.Clone(sources)
				own[g.file] = g.disabledSource(t)
				buildTests(t, pkg, own, nameOf(i))
			case binaries[pkg] == "":
				buildTests(t, pkg, sources, nameOf(i))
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

// mutation is a statement to insert into a source file.
type mutation struct {
	offset    int
	statement string
}

// switchFor returns a first statement for the guard's function. In a test binary with the given name, it runs a copy
// of the function with the guard disabled. The result is false if the guard is not inside a function.
func (g guard) switchFor(t *testing.T, program string) (mutation, bool) {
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
		return mutation{start + 1, fmt.Sprintf("\nif guardos.Args[0] == %q { %s }\n", program, statement)}, true
	}
	return mutation{}, false
}

// withSwitches returns the source of a file with the results of switchFor.
func withSwitches(t *testing.T, file string, mutations []mutation) string {
	source := readSource(t, file)
	slices.SortStableFunc(mutations, func(a, b mutation) int { return b.offset - a.offset })
	for _, m := range mutations {
		source = source[:m.offset] + m.statement + source[m.offset:]
	}
	return regexp.MustCompile(`(?m)^package \w+$`).ReplaceAllString(source, `$0; import guardos "os"`)
}

// buildTests compiles the tests of a package, with other contents for some files.
func buildTests(t *testing.T, pkg string, sources map[string]string, binary string) {
	dir := t.TempDir()
	replace := map[string]string{}
	for file, source := range sources {
		replace[file] = filepath.Join(dir, strings.ReplaceAll(file, "/", "-"))
		require.NoError(t, os.WriteFile(replace[file], []byte(source), 0o600))
	}
	overlay, err := json.Marshal(map[string]any{"Replace": replace})
	require.NoError(t, err)
	overlayPath := filepath.Join(dir, "overlay.json")
	require.NoError(t, os.WriteFile(overlayPath, overlay, 0o600))

	build := exec.CommandContext(t.Context(), "go", "test", "-c", "-o", binary, "-ldflags=-s", "-tags", "long,interop", "-vet=off", "-overlay", overlayPath, "./"+pkg)
	build.Dir = root
	out, err := build.CombinedOutput()
	require.NoError(t, err, "%s", out)
}

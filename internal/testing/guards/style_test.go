package guards

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// The linters have no rules for these two habits. "make check" runs the tests of this file.

const (
	assignmentInCondition = "assign on one line, and test on the next; only a declaration or an error belongs inside an if or a switch"
	mixedOperators        = "put parentheses around && within ||, or name the condition"
)

// errorName matches the names that this project gives to errors, such as err, e.readErr and errs[i].
var errorName = regexp.MustCompile(`(\berr|Err)s?(\[.*\])?$`)

// findHabit returns the advice for a node, or "".
func findHabit(node ast.Node) string {
	switch n := node.(type) {
	case *ast.IfStmt:
		return findAssignment(n.Init)
	case *ast.SwitchStmt:
		return findAssignment(n.Init)
	case *ast.BinaryExpr:
		if n.Op == token.LOR && (isConjunction(n.X) || isConjunction(n.Y)) {
			return mixedOperators
		}
	}
	return ""
}

func findAssignment(init ast.Stmt) string {
	isError := func(e ast.Expr) bool { return errorName.MatchString(types.ExprString(e)) }
	switch s := init.(type) {
	case *ast.IncDecStmt:
		return assignmentInCondition
	case *ast.AssignStmt:
		if s.Tok != token.DEFINE && !slices.ContainsFunc(s.Lhs, isError) {
			return assignmentInCondition
		}
	}
	return ""
}

func isConjunction(e ast.Expr) bool {
	binary, isBinary := e.(*ast.BinaryExpr)
	return isBinary && binary.Op == token.LAND
}

func TestStyle_AllFiles(t *testing.T) {
	t.Parallel()
	positions := token.NewFileSet()
	err := filepath.WalkDir(root, func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".go") {
			return err
		}
		file, err := parser.ParseFile(positions, path, nil, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil || ast.IsGenerated(file) {
			return err
		}

		for node := range ast.Preorder(file) {
			if advice := findHabit(node); advice != "" {
				t.Errorf("%s: %s", positions.Position(node.Pos()), advice)
			}
		}
		return nil
	})
	require.NoError(t, err)
}

func TestStyle_FindsEachHabit(t *testing.T) {
	t.Parallel()
	for statement, want := range map[string]string{
		"if m.workers = n; isExclusive {}":    assignmentInCondition,
		"if n++; n > 1 {}":                    assignmentInCondition,
		"switch terror = f(); {}":             assignmentInCondition,
		"_ = a || b && c":                     mixedOperators,
		"_ = a && b || c":                     mixedOperators,
		"_ = a || (b && c)":                   "",
		"if n := f(); n > 1 {}":               "",
		"if n, err = f(); err != nil {}":      "",
		"if e.readErr = f(); e.isFailed() {}": "",
	} {
		body, err := parser.ParseExpr("func() {" + statement + "}")
		require.NoError(t, err)

		var got string
		for node := range ast.Preorder(body) {
			got += findHabit(node)
		}
		require.Equal(t, want, got, statement)
	}
}

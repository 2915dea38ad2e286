package runner

import (
	"testing"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/outcome"
)

// Only namespaces that can contain a matching table are listed.
func TestSelect_PrunesNamespaces(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		glob string
		ns   table.Identifier
		want bool
	}{
		{"*", table.Identifier{"a"}, true},
		{"sales.*", table.Identifier{"sales"}, true},
		{"sales.*", table.Identifier{"sales", "eu"}, true},
		{"sales.*", table.Identifier{"sales2"}, false},
		{"sales*", table.Identifier{"sales2"}, true},
		{"sales.eu.*", table.Identifier{"sales"}, true},
		{"sales.eu.*", table.Identifier{"sales", "us"}, false},
		{"*.orders", table.Identifier{"hr"}, true},
		{`od\*d.*`, table.Identifier{"od*d"}, true},
	} {
		require.Equal(t, c.want, canMatchWithin([]string{c.glob}, c.ns), "%s in %v", c.glob, c.ns)
	}
}

// The Go API does not pass through the checks of the command line.
func TestTables_RejectsExcludedNamespace(t *testing.T) {
	t.Parallel()
	require.ErrorIs(t, Tables{All: true, Exclude: []string{"sales"}}.Validate(), outcome.ErrUsage)
	require.NoError(t, Tables{All: true, Exclude: []string{"sales*", "sales.orders", `sales."inc."`}}.Validate())
}

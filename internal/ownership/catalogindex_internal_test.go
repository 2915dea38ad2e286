package ownership

import (
	"testing"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"
)

func TestWithoutTable_RemovesOneSpelling(t *testing.T) {
	lower, upper := table.Identifier{"db", "t"}, table.Identifier{"db", "T"}
	require.Equal(t, []table.Identifier{upper}, withoutTable([]table.Identifier{upper, lower}, lower))
	require.Empty(t, withoutTable([]table.Identifier{upper}, lower), "the catalog ignores case")
}

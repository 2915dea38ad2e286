package ownership

import (
	"testing"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"
)

func TestIndex_OmitsOneSpellingOfTheTable(t *testing.T) {
	lower, upper := table.Identifier{"db", "t"}, table.Identifier{"db", "T"}
	var index Index
	index.AddListing([]table.Identifier{upper})
	require.Empty(t, index.others(lower), "the catalog ignores case")

	index.AddListing([]table.Identifier{upper, lower})
	require.Equal(t, []*entry{{ident: upper}}, index.others(lower))
}

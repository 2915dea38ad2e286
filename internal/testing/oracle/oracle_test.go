package oracle_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/oracle"
)

func TestJava_ReadsWhatItWrote(t *testing.T) {
	java := oracle.Start(t)
	for _, version := range []int{2, 3} {
		tbl := java.Create(t, version)
		data, deletes := tbl.Files()
		require.Len(t, data[0].SplitOffsets(), 2)
		require.Len(t, deletes, 2)
		require.Len(t, java.Rows(t, tbl), 18)

		rows, err := java.Read(t, tbl.Load().MetadataLocation(), "id=12")
		require.NoError(t, err)
		require.Equal(t, []string{"12,a,s12"}, rows)
		_, err = java.Read(t, tbl.Dir+"/absent.metadata.json", "")
		require.ErrorContains(t, err, "NotFoundException")
	}
}

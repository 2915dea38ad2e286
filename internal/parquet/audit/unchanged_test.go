package audit

import (
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/rewritetest"
)

// The rewrite claims to have moved every page, so only the recorded pages can show a difference.
func TestHasher_ComparesMovedListPages(t *testing.T) {
	sc := pairSchema(t, &iceberg.ListType{Element: iceberg.PrimitiveTypes.Int64})
	fileWith := func(lists string) *File {
		var rows []string
		for list := range strings.FieldsSeq(lists) {
			rows = append(rows, `{"a":`+list+`}`)
		}
		return fileOf(t, sc, rewritetest.Cell{Version: "v1", Encoding: "plain", Codec: "none"}, batchOf(t, sc, rows...))
	}

	const input = "[1,2,null] [] null [3]"
	for _, output := range []string{input, "[2,1,null] [] null [3]", "[1,2] [null] null [3]", "[1,2,null] null [] [3]", "[1,2,null] [] null [4]"} {
		e := Entry{Numbering: &Numbering{}, Unchanged: &Unchanged{}}
		hasher, err := fileWith(input).NewHasher(e)
		require.NoError(t, err)
		want, err := hasher.Sum(t.Context(), RowGroup{IsMoved: func([]byte) bool { return true }})
		require.NoError(t, err)
		require.Len(t, e.Unchanged.pages, 2)

		var got Checksum
		_, err = fileWith(output).Check(t.Context(), e, &got)
		require.NoError(t, err)
		assert.Equal(t, output == input, got == want, output)
	}
}

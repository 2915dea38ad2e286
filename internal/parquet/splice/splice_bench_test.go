package splice

import (
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/rewritetest"
)

// BenchmarkSplice measures splicing small files, with pages either moved or coalesced.
func BenchmarkSplice(b *testing.B) {
	sc := rewritetest.CorpusSchema()
	for _, encoding := range []string{"plain", "dictionary"} {
		var files [][]byte
		for i := range 20 {
			rec, err := rewritetest.CorpusBatch(sc, "some", 1000, uint64(i))
			require.NoError(b, err)
			raw, err := rewritetest.WriteCell(rewritetest.Cell{Version: "v2", Encoding: encoding, Codec: "zstd", Nulls: "some"}, rec)
			require.NoError(b, err)
			files = append(files, raw)
		}

		for name, small := range map[string]int{"moved": 0, "joined": 1 << 20} {
			b.Run(encoding+"-"+name, func(b *testing.B) {
				o := columnOptions()
				o.SmallPageBytes = small
				for b.Loop() {
					_, _, err := spliceFiles(sc, Options{Column: o}, files...)
					require.NoError(b, err)
				}
			})
		}
	}
}

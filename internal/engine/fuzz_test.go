package engine

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/parquet"
	"compactor/internal/parquet/audit"
	"compactor/internal/parquet/column"
	"compactor/internal/parquet/schema"
	"compactor/internal/parquet/splice"
)

// FuzzVariants removes the shredding from a file's variants. If the verifier can read the input, it must find
// the same values in the output.
func FuzzVariants(f *testing.F) {
	paths, err := filepath.Glob(filepath.Join(icebergGoTestdata(f, "table/testdata/shredded_variant"), "*.parquet"))
	require.NoError(f, err)
	for _, path := range paths {
		raw, err := os.ReadFile(path)
		require.NoError(f, err)
		f.Add(raw)
	}
	unshredded, err := schema.New(idVariantSchema)
	require.NoError(f, err)
	o := splice.Options{Column: column.Options{Codecs: parquet.NewCodecPool(parquet.Uncompressed, 0), PageRows: 100, PageBytes: mib, MaxInputPageBytes: mib}}

	f.Fuzz(func(t *testing.T, raw []byte) {
		in, err := splice.OpenBytes(raw, &schema.Resolver{Schema: idVariantSchema}, nil)
		if err != nil || len(in.RowGroups()) != 1 || in.Footer.NumRows > 1<<12 {
			return
		}
		rg, err := in.RowGroups()[0].Load()
		if err != nil {
			return
		}
		builder := splice.NewBuilder(unshredded, o)
		built, err := builder.Concatenate(t.Context(), []splice.RowGroup{rg})
		if err != nil {
			return
		}

		var out bytes.Buffer
		w := builder.NewWriter(&out)
		require.NoError(t, w.Write(t.Context(), built))
		_, err = w.Close(t.Context())
		require.NoError(t, err)

		if want, err := sumVariants(t, raw); err == nil {
			got, err := sumVariants(t, out.Bytes())
			require.NoError(t, err)
			require.Equal(t, want, got)
		}
	})
}

func sumVariants(t *testing.T, raw []byte) (sum audit.Checksum, _ error) {
	t.Helper()
	file, err := audit.Open(bytes.NewReader(raw), int64(len(raw)), audit.Options{Schema: idVariantSchema})
	if err == nil {
		err = file.AddRows(t.Context(), audit.Entry{}, &sum)
	}
	return sum, err
}

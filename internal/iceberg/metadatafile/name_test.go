package metadatafile

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestName_Properties(t *testing.T) {
	const id = "9c12d441-03fe-4693-9a96-a0705ddf69c1"
	type properties struct {
		version            int
		compressed, unique bool
	}
	for name, want := range map[string]properties{
		"00012-" + id + ".metadata.json":      {12, false, true},
		"00012-" + id + ".zstd.metadata.json": {12, true, true},
		"00012-" + id + ".metadata.json.zst":  {12, true, false},
		"v3.metadata.json":                    {3, false, false},
		"v3.metadata.json.gz":                 {3, true, false},
		"first.metadata.json.zstd":            {0, true, false},
	} {
		location := "s3://bucket/db.v2/metadata/" + name
		require.True(t, IsName(location), name)
		require.Equal(t, want, properties{Version(location), MayBeCompressed(location), HasUniqueName(location)}, name)
	}

	for _, name := range []string{"v3.json", "v3.metadata.json.crc", "snap-1.avro"} {
		require.False(t, IsName(name), name)
	}
}

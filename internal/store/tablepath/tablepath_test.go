package tablepath

import (
	"path"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestParseLocalPath_MatchesClean(t *testing.T) {
	for _, p := range []string{"", ".", "/", "a", "/a/b.avro", "/a/", "//a", "/a/./b", "/a/../b", "/a/.", "/a/..", "/../a", "/a./.b"} {
		assert.Equal(t, strings.TrimPrefix(path.Clean(p), "/"), Parse(p).Key, p)
	}
}

// Equivalent locations have the same key, and distinct objects have distinct keys.
func TestObjectKey_NormalizesLocations(t *testing.T) {
	t.Parallel()
	for want, spellings := range map[string][]string{
		"s3://b/t/x":     {"s3://b/t/x", "s3a://b/t/x", "S3N://b/t/x"},
		"s3://b/t//x":    {"s3://b/t//x", "s3a://b/t//x"},
		"s3://b/t/a%20b": {"s3://b/t/a%20b"},
		"file:///t/x":    {"file:///t/x", "file:/t/x", "/t/x", "file://localhost/t/x", "/t//x", "file:///t/./x"},
		"gs://b/x":       {"gs://b/x"},
	} {
		for _, s := range spellings {
			require.Equal(t, want, Canonical(s), s)
		}
	}
}

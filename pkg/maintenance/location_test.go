package maintenance

import (
	"path"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestParseLocalPath_MatchesClean(t *testing.T) {
	for _, p := range []string{"", ".", "/", "a", "/a/b.avro", "/a/", "//a", "/a/./b", "/a/../b", "/a/.", "/a/..", "/../a", "/a./.b"} {
		assert.Equal(t, strings.TrimPrefix(path.Clean(p), "/"), parsePath(p).key, p)
	}
}

package repair

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestTruncate_KeepsBoundsValid(t *testing.T) {
	for value, want := range map[string][2]string{
		"abcd":                 {"abcd", "abcd"},
		"abcde":                {"abcd", "abce"},
		"abcä":                 {"abc", "abd"},
		"äää":                  {"ää", "äå"},
		"a\ud7ffb":             {"a\ud7ff", "b"},
		"a\xff\xff\xff\xff":    {"a\xff\xff\xff", "b"},
		"\xff\xff\xff\xff\xff": {"\xff\xff\xff\xff", ""},
	} {
		assert.Equal(t, want, [2]string{string(truncateLower([]byte(value), 4)), string(truncateUpper([]byte(value), 4))}, "%q", value)
	}
}

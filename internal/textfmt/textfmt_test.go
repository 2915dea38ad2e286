package textfmt

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestCount(t *testing.T) {
	require.Equal(t, []string{"0 files", "1 file", "1,200 entries", "2 files have"},
		[]string{Count(0, "file"), Count(1, "file"), Count(int64(1200), "entry"), CountIrregular(2, "file has", "files have")})
}

func TestShellQuote(t *testing.T) {
	for word, want := range map[string]string{
		"sales.orders": "sales.orders", "": "''", "a b": "'a b'", "$(id)": "'$(id)'", "it's": `'it'\''s'`, "a\n": "'a\n'",
	} {
		require.Equal(t, want, ShellQuote(word))
	}
}

func TestWrap_KeepsQuotedWords(t *testing.T) {
	name := ShellQuote("db.it's  a table")
	require.Equal(t, []string{"table's", "file's", name + ";", "end"}, Wrap("table's file's "+name+"; end", 5))
}

func TestAge_UsesTheLargestUsefulUnit(t *testing.T) {
	for age, want := range map[time.Duration]string{
		-time.Second: "under a minute", time.Minute: "1 minute", 119 * time.Minute: "119 minutes", 47 * time.Hour: "47 hours", 220 * time.Hour: "9 days",
	} {
		require.Equal(t, want, Age(age))
	}
}

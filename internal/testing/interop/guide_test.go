//go:build interop

package interop

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/pkg/claim"
)

// pythonExample returns the first Python block after a heading of a guide.
func pythonExample(t *testing.T, guide, heading string) string {
	t.Helper()
	page, err := os.ReadFile("../../../docs/guides/" + guide)
	require.NoError(t, err)

	_, section, _ := strings.Cut(string(page), "# "+heading+"\n")
	_, block, found := strings.Cut(section, "```python\n")
	require.True(t, found, "%s has no Python under %q", guide, heading)
	block, _, _ = strings.Cut(block, "```")
	return block
}

func TestDuckDB_UpdateNeedsTheClaim(t *testing.T) {
	h := newHarness(t)
	h.setClaimMode(claim.ModeAdvisory)
	h.duck("t", "CREATE TABLE {t} (id INT, status TEXT)", "INSERT INTO {t} VALUES (1, 'old')", "INSERT INTO {t} VALUES (7, 'open')")
	compactOtherFile := func() int {
		code, _, _ := h.compactor("t", "compact", "--rewrite-all", "--where", "id = 1", "--claim-realm", "lake", "--claim-timeout", "1s")
		return code
	}
	const update = "UPDATE {t} SET status = 'shipped' WHERE id = 7"

	h.duck("t", "BEGIN", update)
	require.Zero(t, compactOtherFile())
	require.ErrorContains(t, python.eval(t, `duck.execute("COMMIT")`, nil), "commit")

	key := fmt.Sprintf(`lake%q."t"`, h.lake.Namespace)
	example := strings.NewReplacer(`lake"sales"."orders"`, key, "sales.orders", h.table("t")).Replace(pythonExample(t, "other-writers.md", "Use a PostgreSQL client"))
	h.run(python, fmt.Sprintf("dsn = %q\n%s\nheld = claim(dsn, %q)\nheld.__enter__()", h.db.DSN, example, key))
	var status string
	require.NoError(t, python.eval(t, fmt.Sprintf(`[(result,)] = duck.sql("SELECT status FROM lake.%s WHERE id = 7").fetchall()`, h.table("t")), &status))
	require.Equal(t, "paid", status)

	h.duck("t", "BEGIN", update)
	require.Equal(t, 10, compactOtherFile(), "the writer holds the claim")
	h.duck("t", "COMMIT")
	h.run(python, "held.__exit__(None, None, None)")
	require.Zero(t, compactOtherFile())
}

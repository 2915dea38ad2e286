//go:build long

package smoke

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
)

func TestBakeryDemo_DetectsFaultyCompactor(t *testing.T) {
	t.Setenv("REAL", testenv.CompactorBinary(t))
	for name, test := range map[string]struct{ script, want string }{
		"takes another lock": {
			script: `COMPACTOR_CLAIM_REALM=other exec "$REAL" "$@"`,
			want:   "failed although they held the claim|both held the claim",
		},
		"changes a value": {
			script: `"$REAL" "$@"; cd ../../demo/bakery
				python3 -c 'import lake; lake.connect().execute("UPDATE lake.demo.unclaimed SET id = -1 WHERE batch = 30 AND id = 0")' 2>&1 || true`,
			want: "lacks 1 committed rows, and has 1 unexpected rows",
		},
	} {
		t.Run(name, func(t *testing.T) {
			faulty := filepath.Join(t.TempDir(), "compactor")
			require.NoError(t, os.WriteFile(faulty, []byte("#!/bin/sh\n"+test.script+"\n"), 0o700))
			demo, _ := bakeryDemo(t, faulty)

			out, err := demo.CombinedOutput()
			require.Error(t, err, "%s", out)
			require.Regexp(t, test.want, string(out))
		})
	}
}

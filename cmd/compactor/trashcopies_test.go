package main

import (
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

func TestTrash_ReportExplainsCopiesOnVersionedBucket(t *testing.T) {
	t.Parallel()
	versioned := newVersionedFixture(t).lake
	for name, c := range map[string]struct {
		isUnversioned bool
		deniedQuery   string
		stated        string
		want          string // empty if the report mentions no copies
	}{
		"no versioning":         {isUnversioned: true, deniedQuery: "lifecycle"},
		"readable rules":        {},
		"unreadable rules":      {deniedQuery: "lifecycle", want: "the lifecycle rules cannot be read"},
		"a long stated period":  {deniedQuery: "lifecycle", stated: "7d"},
		"a short stated period": {deniedQuery: "lifecycle", stated: "1d", want: "noncurrent versions end before the grace period"},
		"unreadable versions":   {deniedQuery: "versionId", want: "allow s3:GetObjectVersion"},
	} {
		t.Run(name, func(t *testing.T) {
			lake := versioned
			if c.isUnversioned {
				lake = testenv.NewLake(t)
			}
			f := newFixtureOn(t, lake)
			f.ident[1] = strings.ReplaceAll(name, " ", "_")
			f.s3.Handle(testenv.Rule{
				Match:  func(r *http.Request) bool { return r.URL.Query().Has(c.deniedQuery) },
				Action: testenv.RespondWithoutForward(http.StatusForbidden, "<Error><Code>AccessDenied</Code></Error>"),
			})
			if c.stated != "" {
				f.env["COMPACTOR_STORAGE_S3_VERSION_RETENTION"] = c.stated
			}
			tabletest.AppendFiles(t, f.create(), 2, 1)

			r := f.compactor("expire", "-c", f.config, "--older-than", "0s", f.name())
			require.Zero(t, r.code, r.stdout+r.stderr)
			require.Contains(t, r.stdout, "moved to the trash")
			if c.want == "" {
				require.NotContains(t, r.stdout, "second copy")
				return
			}
			require.Contains(t, r.stdout, c.want)
			require.Contains(t, r.stdout, "storage.s3.version_retention")

			f.addOrphanFile()
			require.Contains(t, f.orphans().step(t).Reason, c.want)

			tabletest.AppendFiles(t, f.load(), 1, 1)
			r = f.compactor("expire", "-c", f.config, "--older-than", "0s", "--quiet", f.name())
			require.Empty(t, r.stdout+r.stderr, "the copies need no action")
		})
	}
}

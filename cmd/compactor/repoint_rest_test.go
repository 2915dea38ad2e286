package main

import (
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/result"
	"compactor/internal/testing/checktest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

const grantsWarning = "deletes the table's grants and governance tags"

var (
	isDrop         = testenv.RequestMatches(http.MethodDelete, "/v1/**/tables/*")
	isRegistration = testenv.RequestMatches(http.MethodPost, "/v1/**/register")
	registration   = testenv.MethodPath(http.MethodPost, "/v1/**/register")
)

// newLakekeeperUndo returns a table whose history has expired, and the commands that undo that. Only the catalog has
// credentials for the object store.
func newLakekeeperUndo(t *testing.T, o testenv.LakekeeperOptions) (*undoFixture, []string) {
	f := newFixtureOn(t, testenv.NewLakekeeper(t, o))
	f.unsetS3Credentials()
	if o.SoftDelete {
		f.env["COMPACTOR_STORAGE_OVERRIDE_DELETE_DISABLED"] = "true"
	}
	u := writeHistory(f)
	u.expire("1")
	return u, u.restore("--all-runs").Undo.Commands
}

// runCommand runs a printed command with a JSON report.
func (u *undoFixture) runCommand(command string, flags ...string) execution {
	return u.compactor(append(append(shellWords(u.t, command), "-o", "json"), flags...)...)
}

func TestUndo_Lakekeeper(t *testing.T) {
	t.Parallel()
	for name, o := range map[string]testenv.LakekeeperOptions{
		"vended credentials": {}, "remote signing with soft deletion": {RemoteSigning: true, SoftDelete: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			u, commands := newLakekeeperUndo(t, o)
			require.Contains(t, strings.Join(strings.Fields(u.mustRun("restore", "--all-runs")), " "), grantsWarning)

			planned := u.runCommand(commands[0], "--dry-run")
			require.Zero(t, planned.code, planned.stdout)
			require.Contains(t, planned.stdout, grantsWarning)
			require.Zero(t, u.catalog.Count(isRegistration))

			done := u.runCommand(commands[0])
			require.Zero(t, done.code, done.stdout)
			require.Contains(t, done.stdout, grantsWarning)
			u.follow(commands[1:])
			require.Zero(t, u.catalog.Count(isDrop))
			u.requireUndone()
		})
	}
}

func TestRepoint_ProtectedTable(t *testing.T) {
	t.Parallel()
	u, commands := newLakekeeperUndo(t, testenv.LakekeeperOptions{ProtectTables: true})
	expired := u.load().MetadataLocation()

	r := u.runCommand(commands[0])
	require.Equal(t, 3, r.code, r.stdout)
	require.Contains(t, r.step(t).Reason, "turn its protection off")
	require.NotContains(t, r.stdout, "drop_table")
	require.Equal(t, []int{1, 0}, []int{u.catalog.Count(isRegistration), u.catalog.Count(isDrop)})
	require.Equal(t, expired, u.load().MetadataLocation())
}

// Lakekeeper also responds so if a dropped table has the UUID.
func TestRepoint_LakekeeperGetsNoAdviceToDrop(t *testing.T) {
	t.Parallel()
	u, commands := newLakekeeperUndo(t, testenv.LakekeeperOptions{})
	u.catalog.Handle(testenv.Rule{
		Match:  registration,
		Action: testenv.RespondWithoutForward(http.StatusConflict, `{"error": {"code": 409, "type": "AlreadyExistsException", "message": "taken"}}`),
	})

	r := u.runCommand(commands[0])
	require.Equal(t, 3, r.code, r.stdout)
	require.Contains(t, r.stdout, "do not drop it")
	require.NotContains(t, r.stdout, "Remove a catalog entry")
}

func TestRepoint_ReportsAnOverwrittenCommit(t *testing.T) {
	t.Parallel()
	u, commands := newLakekeeperUndo(t, testenv.LakekeeperOptions{})
	var overwritten string
	var rows []string
	u.catalog.Handle(testenv.Rule{Match: registration, Times: 1, Before: func(*http.Request) {
		tbl := tabletest.Append(t, tabletest.Append(t, u.load(), tabletest.SequentialRows(900, 1)), tabletest.SequentialRows(901, 1))
		overwritten, rows = tbl.MetadataLocation(), tabletest.Rows(t, tbl)
	}})

	r := u.runCommand(commands[0])
	require.Equal(t, 6, r.code, r.stdout)
	require.Equal(t, u.before.MetadataLocation(), u.load().MetadataLocation())
	problems := r.step(t).Repair.Remaining
	problem := problems[len(problems)-1]
	require.Equal(t, overwritten, problem.File)

	// Neither the rest of the undo nor maintenance takes the files of that commit.
	require.NotZero(t, u.runCommand(commands[1]).code)
	require.NotZero(t, u.runOnTable("orphans", "--older-than", "0s", "--"+riskFlag).code)

	// The way back gives up a later commit, so the printed command only names that commit.
	later := tabletest.Append(t, u.load(), tabletest.SequentialRows(950, 1))
	require.Contains(t, problem.Action, "gives up every commit that the table has had without it")
	_, preview, _ := strings.Cut(problem.Action, "once you remove --dry-run: ")
	r = u.runCommand(preview)
	require.Zero(t, r.code, r.stdout)
	require.Contains(t, r.step(t).Repair.GivenUp, result.NewCommit(later.CurrentSnapshot()))
	require.Equal(t, later.MetadataLocation(), u.load().MetadataLocation())
	require.Contains(t, u.runOnTable("check").stdout, " --dry-run")

	u.follow([]string{strings.TrimSuffix(preview, " --dry-run")})
	require.Equal(t, rows, tabletest.Rows(t, u.load()))
}

func TestRepoint_CommitAfterTheOverwriteIsNoLoss(t *testing.T) {
	t.Parallel()
	u, _ := newLakekeeperUndo(t, testenv.LakekeeperOptions{})
	expired := u.load().MetadataLocation()
	u.mustRun("repair", "--repoint-to", u.before.MetadataLocation())

	// The target now descends from the replaced version, and so does the writer's commit.
	u.catalog.Handle(testenv.Rule{Match: registration, Times: 1, OnForwarded: func(*http.Request, int) {
		tabletest.Append(t, u.load(), tabletest.SequentialRows(900, 1))
	}})
	u.mustRun("repair", "--repoint-to", expired)
	require.Len(t, u.load().Metadata().Snapshots(), 2)
}

func TestRepoint_ConfirmsTheVersionUnderTheClaim(t *testing.T) {
	t.Parallel()
	u, _ := newLakekeeperUndo(t, testenv.LakekeeperOptions{})
	from := u.load().MetadataLocation()
	target, err := u.directCatalog.LoadVersion(t.Context(), u.ident, u.before.MetadataLocation())
	require.NoError(t, err)
	current := tabletest.Append(t, u.load(), tabletest.SequentialRows(900, 1)).MetadataLocation()

	require.ErrorContains(t, u.directCatalog.Repoint(t.Context(), from, target), "no longer")
	require.Equal(t, current, u.load().MetadataLocation())
}

func TestRepoint_LostResponse(t *testing.T) {
	t.Parallel()
	u, commands := newLakekeeperUndo(t, testenv.LakekeeperOptions{})
	u.catalog.Handle(testenv.Rule{Match: registration, Action: testenv.ForwardThenClose()})

	u.follow(commands)
	require.Equal(t, 1, u.catalog.Count(isRegistration))
	require.Equal(t, u.rows, u.readSnapshots())
}

// Without a listing, storage cannot show that the target has successors.
func TestRepoint_KeepsAWriteWithoutListing(t *testing.T) {
	t.Parallel()
	f := newRemoteSigningFixture(t)
	earlier := f.load().MetadataLocation()
	written := tabletest.Append(t, f.load(), tabletest.SequentialRows(900, 1)).MetadataLocation()

	r := f.runOnTable("repair", "--repoint-to", earlier)
	require.Equal(t, 3, r.code, r.stdout)
	require.Equal(t, written, f.load().MetadataLocation())

	require.Zero(t, f.runOnTable("expire", "--older-than", "0s", "--keep-files").code)
	r = f.runOnTable("repair", "--repoint-to", written)
	require.Zero(t, r.code, r.stdout)
	require.Contains(t, r.stdout, "would go unnoticed")
	require.Equal(t, written, f.load().MetadataLocation())
}

func TestCheck_RESTCatalogGetsACommandToRepoint(t *testing.T) {
	t.Parallel()
	u, _ := newLakekeeperUndo(t, testenv.LakekeeperOptions{})
	expired := u.load().MetadataLocation()
	u.mustRun("repair", "--repoint-to", u.before.MetadataLocation())

	report := u.runOnTable("check").stdout
	require.Regexp(t, grantsWarning+".*--repoint-to '?"+expired, report)
	require.NotContains(t, report, "purging")
}

// Unity Catalog deletes the files of a dropped managed table, and rejects a registration with overwrite.
func TestRepoint_DropsOnlyWhereFilesAreKnownToStay(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		config string
		drops  int
	}{
		"Unity Catalog":  {config: `{"defaults": {}, "overrides": {"prefix": "catalogs/lake"}}`},
		"another server": {config: `{"defaults": {"prefix": "catalogs/lake"}, "overrides": {}}`},
		"Polaris":        {config: `{"defaults": {"default-base-location": "s3://b"}, "overrides": {"prefix": "catalogs/lake"}}`, drops: 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t)
			first := tabletest.AppendFiles(t, f.create(), 1, 2)
			last := tabletest.AppendFiles(t, first, 1, 2)
			checktest.Open(t, last).Remove(last.MetadataLocation())

			f.catalog.Handle(testenv.Rule{Match: testenv.MethodPath("", "/v1/config"), Action: testenv.RespondWithoutForward(http.StatusOK, c.config)})
			f.catalog.Handle(testenv.Rule{Before: func(r *http.Request) { r.URL.Path = strings.Replace(r.URL.Path, "/catalogs/lake", "", 1) }})

			r := f.runOnTable("repair", "--repoint-to", first.MetadataLocation())
			require.Equal(t, c.drops, f.catalog.Count(isDrop), r.stdout)
			if c.drops == 0 {
				require.Equal(t, 3, r.code, r.stdout)
				require.Contains(t, r.step(t).Reason, catalog.DropManual)
				return
			}
			require.Equal(t, tabletest.Rows(t, first), tabletest.Rows(t, f.load()))
		})
	}
}

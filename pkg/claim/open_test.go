package claim_test

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
	"compactor/pkg/claim"
	"compactor/pkg/claim/bakery"
	"compactor/pkg/claim/claimtest"
)

// requireSetupError asserts that Open rejects cfg with a SetupError, and returns that error.
func requireSetupError(t *testing.T, cfg claim.Config) *claim.SetupError {
	t.Helper()
	_, err := claim.Open(context.Background(), cfg)
	var setup *claim.SetupError
	require.ErrorAs(t, err, &setup)
	require.NotEmpty(t, setup.Advice, "a setup error needs advice")
	return setup
}

func TestOpen_ReportsAllErrors(t *testing.T) {
	err := requireSetupError(t, claim.Config{Mode: "bogus-mode", Pooler: "bogus-pooler", Timing: claim.Timing{Lease: time.Second, Probe: time.Second}})
	require.ErrorContains(t, err, `"bogus-mode"`)
	require.ErrorContains(t, err, `"bogus-pooler"`)
	require.ErrorContains(t, err, "lease")
}

func TestOpen_NeverFallsBack(t *testing.T) {
	db := testenv.Postgres(t)
	require.ErrorContains(t, requireSetupError(t, claim.Config{Mode: claim.ModeAuto}), "DSN")
	require.ErrorContains(t, requireSetupError(t, claim.Config{}), "not one of")
	require.ErrorContains(t, requireSetupError(t, claim.Config{Mode: claim.ModeColdFront, DSN: db.DSN}), "not installed")
	require.ErrorContains(t, requireSetupError(t, claim.Config{Mode: claim.ModeBakery, DSN: db.DSN}), "not installed")
	db.Exec(t, "CREATE SCHEMA bakery")
	require.ErrorContains(t, requireSetupError(t, claim.Config{Mode: claim.ModeAuto, DSN: db.DSN}), "incomplete")
	claimtest.InstallColdFront(t, db.DSN)
	require.ErrorContains(t, requireSetupError(t, claim.Config{Mode: claim.ModeAuto, DSN: db.DSN}), "both")
	db.Exec(t, "DROP SCHEMA bakery")
	require.Equal(t, claim.ModeColdFront, open(t, claim.Config{Mode: claim.ModeAuto, DSN: db.DSN}).Mode())
}

func TestOpen_AutoSelectsAdvisory(t *testing.T) {
	db := testenv.NewPostgres(t, testenv.PostgresOptions{}).Database(t) // Other tests install the bakery on the shared server.
	auto := open(t, claim.Config{Mode: claim.ModeAuto, DSN: db.DSN})
	require.Equal(t, claim.ModeAdvisory, auto.Mode())

	held := acquire(t, auto, "orders")
	advisory := open(t, claim.Config{Mode: claim.ModeAdvisory, DSN: db.DSN})
	_, err := advisory.Acquire(t.Context(), keyOf("orders"), claim.AcquireOptions{Timeout: 100 * time.Millisecond})
	require.ErrorIs(t, err, claim.ErrHeld)
	require.NoError(t, held.Release(t.Context()))
}

// A role without permissions must not mistake the database for plain PostgreSQL.
func TestOpen_AutoRejectsUnusableInstallation(t *testing.T) {
	db := testenv.NewPostgres(t, testenv.PostgresOptions{}).Database(t)
	cfg := claim.Config{Mode: claim.ModeAuto, DSN: db.Role(t, "unprivileged")}

	for schema, wantErr := range map[string]string{"bakery": "bakery", "coldfront": "no claim function", "spock": "other Spock nodes"} {
		db.Exec(t, "CREATE SCHEMA "+schema)
		require.ErrorContains(t, requireSetupError(t, cfg), wantErr)
		db.Exec(t, "DROP SCHEMA "+schema)
	}
	require.Equal(t, claim.ModeAdvisory, open(t, cfg).Mode())
}

func TestOpen_AdvisoryRejectsInstalledMode(t *testing.T) {
	for _, mode := range []claim.Mode{claim.ModeColdFront, claim.ModeBakery} {
		db := testenv.Postgres(t)
		cfg := claim.Config{Mode: claim.ModeAdvisory, DSN: db.DSN}
		earlier := open(t, cfg)

		installMode(t, db, mode)
		require.ErrorContains(t, requireSetupError(t, cfg), "an advisory lock would not exclude")
		_, err := earlier.Acquire(t.Context(), keyOf("orders"), claim.AcquireOptions{})
		require.ErrorContains(t, err, "an advisory lock would not exclude")
	}
}

// A role without permissions detects an installation in another database of the server.
func TestOpen_AutoRejectsOtherDatabase(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	server := testenv.NewPostgres(t, testenv.PostgresOptions{})
	installed, plain := server.Database(t), server.Database(t)
	named := plain.Role(t, "unprivileged")
	inDefault := strings.Replace(named, "/"+plain.Name, "/postgres", 1)
	requireRejected := func(t *testing.T, dsn, want string) {
		t.Helper()
		err := requireSetupError(t, claim.Config{Mode: claim.ModeAuto, DSN: dsn})
		require.ErrorContains(t, err, want)
		require.Contains(t, err.Advice, "set claim.mode to advisory")
		open(t, claim.Config{Mode: claim.ModeAdvisory, DSN: dsn})
	}

	t.Run("bakery", func(t *testing.T) {
		claimtest.InstallBakery(t, installed.DSN)
		for _, dsn := range []string{named, inDefault, server.DSN("")} {
			requireRejected(t, dsn, "the bakery is or was in database "+installed.Name)
		}
	})
	for _, dsn := range []string{named, inDefault, installed.DSN} {
		require.Equal(t, claim.ModeAdvisory, open(t, claim.Config{Mode: claim.ModeAuto, DSN: dsn}).Mode(), "the only node was uninstalled")
	}

	installed.Exec(t, "CREATE SCHEMA coldfront", "CREATE FUNCTION coldfront._claim_iceberg_external(text) RETURNS void LANGUAGE sql AS ''")
	requireRejected(t, inDefault, "ColdFront is set up for database "+installed.Name)
	requireRejected(t, withParam(t, named, "coldfront.warehouse", "lake"), "ColdFront is set up on this server")
	installed.Exec(t, "ALTER DATABASE "+installed.Name+" SET coldfront.warehouse = 'lake'")
	requireRejected(t, named, "ColdFront is set up for database "+installed.Name)
}

func TestOpen_KeepsNoConnection(t *testing.T) {
	db := testenv.Postgres(t)
	open(t, claim.Config{Mode: claim.ModeAdvisory, DSN: db.DSN})
	eventually(t, "no session is left", func() bool {
		var n int
		require.NoError(t, queryRow(t, db, `SELECT count(*)::int FROM pg_stat_activity
WHERE datname = current_database() AND backend_type = 'client backend' AND pid <> pg_backend_pid()`).Scan(&n))
		return n == 0
	})
}

// The first host in the DSN does not respond, like a machine that has lost power.
func TestOpen_TriesNextHost(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	db := testenv.Postgres(t)
	held := acquire(t, open(t, claim.Config{Mode: claim.ModeAdvisory, DSN: db.DSN, Holder: "holder"}), "orders")
	silent := testenv.NewTCPProxy(t, address(db.Server))
	silent.Stall()
	dsn := strings.Replace(db.DSN, address(db.Server), silent.Addr+","+address(db.Server), 1)
	timing := fastTiming()
	timing.Connect = 2 * time.Second
	c := open(t, claim.Config{Mode: claim.ModeAdvisory, DSN: dsn, Timing: timing})
	_, err := c.Acquire(t.Context(), keyOf("orders"), claim.AcquireOptions{Timeout: 10 * time.Second})
	var heldErr *claim.HeldError
	require.ErrorAs(t, err, &heldErr)
	require.Contains(t, heldErr.Holder, "holder", "the holder lookup also tries the next host")
	require.NoError(t, held.Release(t.Context()))

	_, err = claim.Open(t.Context(), claim.Config{Mode: claim.ModeAdvisory, DSN: "host=127.0.0.1,127.0.0.2 port=1 user=u dbname=d"})
	require.ErrorContains(t, err, "127.0.0.1:1,127.0.0.2:1/")
}

func TestOpen_RejectsStandby(t *testing.T) {
	primary := testenv.NewPostgres(t, testenv.PostgresOptions{})
	standby := primary.Standby(t)
	for _, mode := range []claim.Mode{claim.ModeAdvisory, claim.ModeColdFront, claim.ModeAuto} {
		require.ErrorContains(t, requireSetupError(t, claim.Config{Mode: mode, DSN: standby.DSN("postgres")}), "standby")
	}
	open(t, claim.Config{Mode: claim.ModeAdvisory, DSN: primary.DSN("postgres")})
}

func TestOpen_HonorsSSLMode(t *testing.T) {
	testenv.Integration(t)
	server := testenv.NewPostgres(t, testenv.PostgresOptions{TLS: true})
	other := testenv.NewPostgres(t, testenv.PostgresOptions{TLS: true})
	dsn := server.DSN("postgres")
	good := withParam(t, withParam(t, dsn, "sslmode", "verify-full"), "sslrootcert", server.CACert)
	open(t, claim.Config{Mode: claim.ModeAdvisory, DSN: good})
	wrong := withParam(t, withParam(t, dsn, "sslmode", "verify-full"), "sslrootcert", other.CACert)
	require.ErrorContains(t, requireSetupError(t, claim.Config{Mode: claim.ModeAdvisory, DSN: wrong}), "certificate")
	missing := withParam(t, withParam(t, dsn, "sslmode", "verify-full"), "sslrootcert", filepath.Join(t.TempDir(), "none.crt"))
	require.ErrorContains(t, requireSetupError(t, claim.Config{Mode: claim.ModeAdvisory, DSN: missing}), "none.crt")
	plain := testenv.Postgres(t)
	require.ErrorContains(t, requireSetupError(t, claim.Config{Mode: claim.ModeAdvisory, DSN: withParam(t, plain.DSN, "sslmode", "require")}), "TLS")
}

func TestOpen_LoginErrors(t *testing.T) {
	db := testenv.Postgres(t)
	for _, dsn := range []string{
		withParam(t, db.DSN, "password", "wrong"), withParam(t, db.DSN, "dbname", "no_such_database"), "postgres://%zz", "host=127.0.0.1 port=nonsense",
	} {
		err := requireSetupError(t, claim.Config{Mode: claim.ModeAdvisory, DSN: dsn})
		require.NotContains(t, err.Error(), "wrong", "no password in an error")
	}

	for _, dsn := range []string{
		"host=db password = s3cret sslmode=verify-full sslrootcert=/missing", `host=db password='it\'s s3cret' port=x`,
		"host=db password=my s3cret port=1", "postgres://u:my/x?s3cret@db/d", "postgres://u:%s3cret@db/d",
	} {
		require.NotContains(t, requireSetupError(t, claim.Config{Mode: claim.ModeAdvisory, DSN: dsn}).Error(), "s3cret")

		err := bakery.ExamineAll(t.Context(), []bakery.Node{{Name: "n1", DSN: dsn}}, bakery.Thresholds{})[0].Err
		require.ErrorContains(t, err, "node n1")
		require.NotContains(t, err.Error(), "s3cret")
	}
	_, err := claim.Open(context.Background(), claim.Config{Mode: claim.ModeAdvisory, DSN: "host=127.0.0.1 port=1 user=u dbname=d"})
	require.Error(t, err)

	var setup *claim.SetupError
	require.NotErrorAs(t, err, &setup, "an unreachable server is a transient error")
}

func TestOpen_RequiresSessionPooling(t *testing.T) {
	db := testenv.Postgres(t)
	require.ErrorContains(t, requireSetupError(t, claim.Config{Mode: claim.ModeAdvisory, DSN: testenv.PgBouncer(t, db, "transaction")}), "pooler")
	pooled := testenv.PgBouncer(t, db, "session")
	require.ErrorContains(t, requireSetupError(t, claim.Config{Mode: claim.ModeAdvisory, DSN: pooled}), "pooler")
	c := open(t, claim.Config{Mode: claim.ModeAdvisory, DSN: pooled, Pooler: claim.PoolerSession})
	held := acquire(t, c, "orders")
	direct := open(t, claim.Config{Mode: claim.ModeAdvisory, DSN: db.DSN})
	_, err := direct.Acquire(context.Background(), keyOf("orders"), claim.AcquireOptions{Timeout: 100 * time.Millisecond})
	require.ErrorIs(t, err, claim.ErrHeld)
	require.NoError(t, held.Release(context.Background()))
	require.NoError(t, acquire(t, direct, "orders").Release(context.Background()))
}

func TestColdFront_TransactionPooler(t *testing.T) {
	db := testenv.Postgres(t)
	fake := claimtest.InstallColdFrontMesh(t, db.DSN)
	var logged bytes.Buffer
	c := open(t, claim.Config{Mode: claim.ModeColdFront, DSN: testenv.PgBouncer(t, db, "transaction"), Logger: zerolog.New(zerolog.SyncWriter(&logged)), Timing: fastTiming()})
	require.Contains(t, logged.String(), "pooler")

	held := acquire(t, c, "orders")
	requireHeldFor(t, held, 2*fastTiming().Lease)
	_, err := held.Verify(context.Background())
	require.NoError(t, err)
	other := keyOf("other").ColdFront("")
	fake.ClaimOnPeer(t, other)
	_, err = c.Acquire(context.Background(), keyOf("other"), claim.AcquireOptions{Timeout: 300 * time.Millisecond})
	require.ErrorIs(t, err, claim.ErrHeld)
	require.Zero(t, countLockers(t, db, coldFrontKeySQL, other), "the pooler forwards the cancel request")
	require.NoError(t, held.Release(context.Background()))
	require.NoError(t, acquire(t, c, "orders").Release(context.Background()))

	// A closed session releases its locks shortly after the client disconnects. A session that
	// returned to the pool would keep them.
	require.Eventually(t, func() bool {
		var remaining int
		require.NoError(t, queryRow(t, db, `SELECT count(*)::int FROM pg_locks WHERE locktype = 'advisory'
AND database = (SELECT oid FROM pg_database WHERE datname = current_database())`).Scan(&remaining))
		return remaining == 0
	}, 10*time.Second, 20*time.Millisecond, "no pooled session retains a lock")
}

func TestNone_LogsOnce(t *testing.T) {
	var logged bytes.Buffer
	c := open(t, claim.Config{Mode: claim.ModeNone, Logger: zerolog.New(zerolog.SyncWriter(&logged))})
	require.Equal(t, 1, bytes.Count(logged.Bytes(), []byte("running without a claim")))
	for range 2 {
		require.NoError(t, acquire(t, c, "orders").Release(context.Background()))
	}
	require.Equal(t, 1, bytes.Count(logged.Bytes(), []byte("running without a claim")))
}

func TestOpen_RejectsUnwritableDirectory(t *testing.T) {
	if os.Geteuid() == 0 {
		// Root may write anywhere; a directory below a plain file stands in for it.
		plain := filepath.Join(t.TempDir(), "plain")
		require.NoError(t, os.WriteFile(plain, nil, 0o600))
		_ = requireSetupError(t, claim.Config{Mode: claim.ModeFile, Dir: filepath.Join(plain, "below")})
		return
	}
	dir := t.TempDir()
	require.NoError(t, os.Chmod(dir, 0o500))
	require.ErrorContains(t, requireSetupError(t, claim.Config{Mode: claim.ModeFile, Dir: dir}), "not writable")
}

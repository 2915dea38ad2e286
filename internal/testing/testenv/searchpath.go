package testenv

import (
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
)

// shadowSQL creates traps with the names of built-in objects. A sequence records their use, even if the
// caller ignores the error or rolls back.
const shadowSQL = `SET search_path = pg_catalog;
CREATE SEQUENCE public.trapped;
CREATE FUNCTION public.trap() RETURNS boolean LANGUAGE plpgsql AS
  $$ BEGIN PERFORM pg_catalog.nextval('public.trapped'); RAISE 'an object in the search path was used'; END $$;
DO $$
DECLARE
  create_trap text := 'CREATE OR REPLACE FUNCTION public.%I(%s) RETURNS %s LANGUAGE plpgsql AS $t$ BEGIN PERFORM public.trap(); END $t$';
  o record;
BEGIN
  FOR o IN SELECT proname, oidvectortypes(proargtypes) AS args, prorettype::regtype AS result FROM pg_proc
            WHERE proname ~ '^(hashtext|current_|set_config|clock_timestamp|quote_ident|to_reg|has_|pg_has_role|pg_backend_pid|pg_.*advisory)'
  LOOP
    EXECUTE format(create_trap, o.proname, o.args, o.result);
  END LOOP;
  EXECUTE format(create_trap, 'hashtextextended', 'text, integer', 'bigint');

  FOR o IN SELECT * FROM unnest('{=,<>,>,~~}'::text[]) op, unnest('{text,varchar,name,oid,integer,bigint,timestamptz}'::text[]) operand
  LOOP
    EXECUTE format(create_trap, 'compare', concat(o.operand, ',', o.operand), 'boolean');
    EXECUTE format('CREATE OPERATOR public.%s (FUNCTION = public.compare, LEFTARG = %2$s, RIGHTARG = %2$s)', o.op, o.operand);
  END LOOP;

  FOR o IN SELECT unnest('{text,oid,float8,regclass,regnamespace,timestamptz}'::text[]) AS name
  LOOP
    EXECUTE format('CREATE DOMAIN public.%1$s AS pg_catalog.%1$s CHECK (public.trap())', o.name);
  END LOOP;
  EXECUTE format('ALTER DATABASE %I SET search_path = public, pg_catalog', current_database());
END $$`

// ShadowBuiltins acts as a hostile owner of the database: in new sessions, functions, operators and types
// in schema public take the place of common built-in ones. Using one fails the statement and the test.
func (d *Database) ShadowBuiltins(tb testing.TB) {
	tb.Helper()
	d.Exec(tb, shadowSQL)
	tb.Cleanup(func() { d.Exec(tb, "SELECT public.trap() FROM public.trapped WHERE is_called") })
}

// RequireShadowedPath fails unless a client of dsn has the search path that ShadowBuiltins has set. PgBouncer
// serves it with the most recently used session.
func RequireShadowedPath(tb testing.TB, dsn string) {
	tb.Helper()
	var path string
	err := (&Database{DSN: dsn}).Conn(tb).QueryRow(tb.Context(), "SHOW search_path", pgx.QueryExecModeExec).Scan(&path)
	if err != nil || !strings.HasPrefix(path, "public, pg_catalog") {
		tb.Fatalf("another client has the search path %q (error: %v)", path, err)
	}
}

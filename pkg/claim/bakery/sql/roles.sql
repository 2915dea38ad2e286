-- Creates the roles and the schema. It runs before the migrations, as the installing role, and is
-- idempotent. An installation in another database may create the roles concurrently.
--
-- bakery_owner owns every object and cannot log in. The claim functions run with its privileges. It
-- needs pg_read_all_stats, or the heartbeats in pg_stat_replication are NULL and all peers look dead.
-- bakery_writer is granted to roles that acquire claims.
DO $$
BEGIN
  IF to_regrole('bakery_owner') IS NULL THEN
    BEGIN
      CREATE ROLE bakery_owner NOLOGIN;
    EXCEPTION WHEN duplicate_object OR unique_violation THEN
      NULL;
    END;
  END IF;
  IF to_regrole('bakery_writer') IS NULL THEN
    BEGIN
      CREATE ROLE bakery_writer NOLOGIN;
    EXCEPTION WHEN duplicate_object OR unique_violation THEN
      NULL;
    END;
  END IF;
  IF NOT pg_has_role('bakery_owner', 'pg_read_all_stats', 'USAGE') THEN
    GRANT pg_read_all_stats TO bakery_owner;
  END IF;
  -- Since PostgreSQL 16, a role's creator gets only the ADMIN option. Migrations also need SET, and
  -- publications and apply workers need INHERIT.
  IF current_setting('server_version_num')::integer < 160000 THEN
    IF NOT pg_has_role(current_user, 'bakery_owner', 'MEMBER') THEN
      EXECUTE format('GRANT bakery_owner TO %I', current_user);
    END IF;
  ELSIF NOT (pg_has_role(current_user, 'bakery_owner', 'SET') AND pg_has_role(current_user, 'bakery_owner', 'USAGE')) THEN
    EXECUTE format('GRANT bakery_owner TO %I WITH INHERIT TRUE, SET TRUE', current_user);
  END IF;
END
$$;
DROP SCHEMA IF EXISTS bakery_removed; -- Left by the uninstallation of a former member.
CREATE SCHEMA IF NOT EXISTS bakery AUTHORIZATION bakery_owner;

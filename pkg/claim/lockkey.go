package claim

// lockKey is a SQL expression that computes the 64-bit key of an advisory lock from a reference in $1.
type lockKey string

const (
	// advisoryKey is derived from the table key in plain SQL, so any writer can compute it.
	advisoryKey lockKey = `hashtextextended('iceberg:' || $1::text, 0)`
	// coldFrontLockKey is the key of ColdFront's node-local lock on a table, with or without a mesh.
	coldFrontLockKey lockKey = `hashtext('coldfront_iceberg:' || $1::text)::bigint`
	// bakeryOwnerKey is the key of the bakery's node-local lock, as the schema computes it.
	bakeryOwnerKey lockKey = `hashtextextended('bakery owner ' || $1::text, 0)`
)

// locksInAnyDatabase returns a FROM item in which l is a row of pg_locks that holds or waits for the
// key. pg_locks splits the key into two 32-bit columns.
func (k lockKey) locksInAnyDatabase() string {
	return `(SELECT ` + string(k) + ` AS h) AS k JOIN pg_locks l ON l.locktype = 'advisory' AND l.objsubid = 1
   AND l.classid = ((k.h >> 32) & 4294967295)::oid AND l.objid = (k.h & 4294967295)::oid`
}

// locks is like locksInAnyDatabase, but for the current database only.
func (k lockKey) locks() string {
	return k.locksInAnyDatabase() + `
   AND l.database = (SELECT oid FROM pg_database WHERE datname = current_database())`
}

// heldSQL returns a query that reports whether this is backend $2 and still holds the lock. The result
// is false if a pooler has switched sessions.
func (k lockKey) heldSQL() string {
	return `SELECT pg_backend_pid()::bigint = $2::bigint AND EXISTS (SELECT FROM ` + k.locks() + ` WHERE l.granted AND l.pid = pg_backend_pid())`
}

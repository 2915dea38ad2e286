package claim

// lockKey is a SQL expression that computes the 64-bit key of an advisory lock from a table's name in $1.
type lockKey string

const (
	// advisoryKey is the key of the lock in advisory mode. It is derived from Key.String in plain SQL, so a writer in
	// any language can compute it.
	advisoryKey lockKey = `hashtextextended('iceberg:' || $1::text, 0)`
	// coldFrontLockKey is the key of the lock with which ColdFront orders the writers of a table on one node, with or
	// without a mesh.
	coldFrontLockKey lockKey = `hashtext('coldfront_iceberg:' || $1::text)::bigint`
	// bakeryOwnerKey is the key of the lock with which the bakery orders the writers of a table on one node. It must
	// match the key that the schema computes.
	bakeryOwnerKey lockKey = `hashtextextended('bakery owner ' || $1::text, 0)`
)

// locksInAnyDatabase returns SQL for a FROM clause that finds the holder and the waiters of the lock, in all databases
// of the server. Their rows of pg_locks have the alias l. pg_locks splits the key into two 32-bit columns.
func (k lockKey) locksInAnyDatabase() string {
	return `(SELECT ` + string(k) + ` AS h) AS k JOIN pg_locks l ON l.locktype = 'advisory' AND l.objsubid = 1
   AND l.classid = ((k.h >> 32) & 4294967295)::oid AND l.objid = (k.h & 4294967295)::oid`
}

// locks returns SQL for a FROM clause that finds the holder and the waiters of the lock in the current database. Their
// rows of pg_locks have the alias l.
func (k lockKey) locks() string {
	return k.locksInAnyDatabase() + `
   AND l.database = (SELECT oid FROM pg_database WHERE datname = current_database())`
}

// heldSQL returns a query that reports whether the session that runs it is backend $2 and still holds the lock on the
// table $1. The result is false if a pooler has switched sessions.
func (k lockKey) heldSQL() string {
	return `SELECT pg_backend_pid()::bigint = $2::bigint AND EXISTS (SELECT FROM ` + k.locks() + ` WHERE l.granted AND l.pid = pg_backend_pid())`
}

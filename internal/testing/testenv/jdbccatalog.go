package testenv

import (
	"net/url"
	"testing"
)

// Patterns for a SQL catalog's commit in PostgreSQL's wire protocol. The server sends the response
// after the transaction has committed.
const (
	SQLCommitRequest  = `UPDATE iceberg_tables`
	SQLCommitResponse = `UPDATE 1\x00`
)

// JDBCCatalog returns a PostgreSQL database with the empty tables of Iceberg Java's JdbcCatalog, in
// schema version 0 or 1.
func JDBCCatalog(tb testing.TB, version int) *Database {
	tb.Helper()
	db := Postgres(tb)
	db.Exec(tb,
		`CREATE TABLE iceberg_tables (catalog_name varchar(255), table_namespace varchar(255), table_name varchar(255),
 metadata_location varchar(1000), previous_metadata_location varchar(1000), PRIMARY KEY (catalog_name, table_namespace, table_name))`,
		`CREATE TABLE iceberg_namespace_properties (catalog_name varchar(255), namespace varchar(255), property_key varchar(255),
 property_value varchar(1000), PRIMARY KEY (catalog_name, namespace, property_key))`)
	if version == 1 {
		db.Exec(tb, "ALTER TABLE iceberg_tables ADD iceberg_type varchar(5)")
	}
	return db
}

// ProxyDSN starts a proxy for the server in a PostgreSQL URL and returns a URL that connects through it.
func ProxyDSN(tb testing.TB, dsn string) (*TCPProxy, string) {
	tb.Helper()
	address, err := url.Parse(dsn)
	if err != nil {
		tb.Fatalf("parse DSN: %v", err)
	}
	proxy := NewTCPProxy(tb, address.Host)
	address.Host = proxy.Addr
	return proxy, address.String()
}

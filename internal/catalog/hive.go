package catalog

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/apache/iceberg-go"
	icecat "github.com/apache/iceberg-go/catalog"
	icehive "github.com/apache/iceberg-go/catalog/hive"
	"github.com/apache/iceberg-go/table"
	hms "github.com/beltran/gohive/hive_metastore"
	"github.com/rs/zerolog"
)

// Catalog properties, named as in PyIceberg and Iceberg Java.
const (
	hiveUGIKey          = "ugi"
	hiveKerberosKey     = "hive.kerberos-authentication"
	hiveSASLKey         = "hive.metastore.sasl.enabled"
	hiveLockDefaultKey  = "iceberg.engine.hive.lock-enabled"
	hiveMaxParameterKey = "iceberg.hive.table-property-max-size"
)

func (c *Catalog) openHive(ctx context.Context, o Options) error {
	props := o.Catalog.clientProperties()
	for _, key := range []string{hiveKerberosKey, hiveSASLKey} {
		if strings.EqualFold(props[key], "true") {
			return &hintError{err: fmt.Errorf("%s is set, but Kerberos is not supported", key), hint: hiveSASLHint}
		}
	}
	addresses, err := hiveAddresses(o.Catalog.URI)
	if err != nil {
		return err
	}

	dialer := &hiveDialer{addresses: addresses, ugi: props[hiveUGIKey], timeout: o.Catalog.Timeout}
	conn, err := dialer.connect(ctx)
	if err != nil {
		return err
	}
	conn.close()

	m := &hiveMetastore{dialer: dialer, props: props, log: o.Log}
	inner := icehive.NewCatalogWithClient(hiveClient{metastore: m}, props)
	c.client, c.metastore = hiveCatalog{Catalog: inner, metastore: m}, m
	return nil
}

// hiveMetastore keeps pointers in the parameters of Hive Metastore tables. The commit protocol is
// explained in docs/adr/0017-hive-commits-lock-and-compare.md.
type hiveMetastore struct {
	dialer *hiveDialer
	props  iceberg.Properties
	log    zerolog.Logger

	verified sync.Map    // addresses that passed verifyConditionalAlter
	onDerby  atomic.Bool // whether a commit failed with errHiveOnDerby
	inDoubt  sync.Map    // hiveName to the location that a commit with an unknown outcome expected
}

// api returns a client for one request. The generated client is not safe for concurrent use.
func (m *hiveMetastore) api() *hms.ThriftHiveMetastoreClient {
	return hms.NewThriftHiveMetastoreClient(m.dialer)
}

// hiveCatalog is iceberg-go's catalog, except that it lists tables in batches instead of one by one.
type hiveCatalog struct {
	icecat.Catalog

	metastore *hiveMetastore
}

const hiveListBatch = 100

// ListTables yields the Iceberg tables of a database, and omits its Hive tables and views.
func (c hiveCatalog) ListTables(ctx context.Context, namespace table.Identifier) iter.Seq2[table.Identifier, error] {
	return func(yield func(table.Identifier, error) bool) {
		names, err := c.tableNames(ctx, namespace)
		if err != nil {
			yield(nil, err)
			return
		}

		for batch := range slices.Chunk(names, hiveListBatch) {
			request := &hms.GetTablesRequest{DbName: namespace[0], TblNames: batch, Capabilities: hiveCapabilities()}
			response, err := c.metastore.api().GetTableObjectsByNameReq(ctx, request)
			if err != nil {
				yield(nil, fmt.Errorf("get table definitions: %w", err))
				return
			}
			for _, definition := range response.Tables {
				if isIcebergTable(definition) && !yield(table.Identifier{definition.DbName, definition.TableName}, nil) {
					return
				}
			}
		}
	}
}

func (c hiveCatalog) tableNames(ctx context.Context, namespace table.Identifier) ([]string, error) {
	// The metastore lists a missing database as empty.
	if _, err := c.LoadNamespaceProperties(ctx, namespace); err != nil {
		return nil, err //nolint:wrapcheck // The error names the database.
	}
	names, err := c.metastore.api().GetAllTables(ctx, namespace[0])
	if err != nil {
		return nil, fmt.Errorf("get table names: %w", err)
	}
	return names, nil
}

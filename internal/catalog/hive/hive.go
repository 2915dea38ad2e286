// Package hive implements the Hive Metastore catalog over Thrift.
package hive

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

	"compactor/internal/catalog"
	"compactor/internal/catalog/metastore"
	"compactor/internal/store/backends"
)

// Catalog properties, named as in PyIceberg and Iceberg Java.
const (
	ugiKey          = "ugi"
	kerberosKey     = "hive.kerberos-authentication"
	saslKey         = "hive.metastore.sasl.enabled"
	lockDefaultKey  = "iceberg.engine.hive.lock-enabled"
	maxParameterKey = "iceberg.hive.table-property-max-size"
)

// Name is the value of catalog.type.
const Name = "hive"

// Type describes Hive Metastore catalogs.
func Type() catalog.Type {
	return catalog.Type{
		Name: Name,
		URI: catalog.URIRules{
			Doc:      "Hive: thrift://HOST:PORT, or several separated by commas (required).",
			Required: "the value of hive.metastore.uris, such as thrift://metastore:9083",
			Implies:  func(uri string) bool { return catalog.URIScheme(uri) == "thrift" },
			Examples: []string{"thrift://HOST:PORT"},
		},
		FlatLowercaseNames: true,
		Validate:           validate,
		New: func(o catalog.Options) catalog.Backend {
			return &backend{settings: o.Catalog, props: metastore.ClientProperties(o.Catalog), log: o.Log}
		},
	}
}

func validate(s catalog.Settings) []catalog.InvalidSetting {
	isInvalid := func(uri string) bool { return !strings.HasPrefix(strings.TrimSpace(uri), "thrift://") }
	if s.URI == "" || !slices.ContainsFunc(strings.Split(s.URI, ","), isInvalid) {
		return nil
	}
	return []catalog.InvalidSetting{{Key: "catalog.uri", Problem: "must be thrift://HOST:PORT, or several such URIs separated by commas"}}
}

// backend keeps pointers in the parameters of Hive Metastore tables. The commit protocol is
// explained in docs/adr/0017-hive-commits-lock-and-compare.md.
type backend struct {
	*metastore.Tables

	settings catalog.Settings
	dialer   *dialer
	props    iceberg.Properties
	log      zerolog.Logger

	verified sync.Map    // addresses that passed verifyConditionalAlter
	onDerby  atomic.Bool // whether a commit failed with errOnDerby
	inDoubt  sync.Map    // tableName to the location that a commit with an unknown outcome expected
}

var _ catalog.AtomicityChecker = (*backend)(nil)

func (b *backend) Connect(ctx context.Context, storage *backends.Store) error {
	for _, key := range []string{kerberosKey, saslKey} {
		if strings.EqualFold(b.props[key], "true") {
			return catalog.WithAdvice(fmt.Errorf("%s is set, but Kerberos is not supported", key), saslAdvice)
		}
	}
	addresses, err := parseAddresses(b.settings.URI)
	if err != nil {
		return err
	}

	b.dialer = &dialer{addresses: addresses, ugi: b.props[ugiKey], timeout: b.settings.Timeout}
	conn, err := b.dialer.connect(ctx)
	if err != nil {
		return err
	}
	conn.close()

	inner := icehive.NewCatalogWithClient(client{backend: b}, b.props)
	b.Tables = metastore.NewTables(listingCatalog{Catalog: inner, backend: b}, b, storage, metastore.ClientProperties(b.settings))
	return nil
}

// Close does nothing, because no connection outlives its request.
func (b *backend) Close() error { return nil }

// api returns a client for one request. The generated client is not safe for concurrent use.
func (b *backend) api() *hms.ThriftHiveMetastoreClient {
	return hms.NewThriftHiveMetastoreClient(b.dialer)
}

// listingCatalog is iceberg-go's catalog, except that it lists tables in batches instead of one by one.
type listingCatalog struct {
	icecat.Catalog

	backend *backend
}

const listBatch = 100

// ListTables yields the Iceberg tables of a database, and omits its Hive tables and views.
func (c listingCatalog) ListTables(ctx context.Context, namespace table.Identifier) iter.Seq2[table.Identifier, error] {
	return func(yield func(table.Identifier, error) bool) {
		names, err := c.tableNames(ctx, namespace)
		if err != nil {
			yield(nil, err)
			return
		}

		for batch := range slices.Chunk(names, listBatch) {
			request := &hms.GetTablesRequest{DbName: namespace[0], TblNames: batch, Capabilities: clientCapabilities()}
			response, err := c.backend.api().GetTableObjectsByNameReq(ctx, request)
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

func (c listingCatalog) tableNames(ctx context.Context, namespace table.Identifier) ([]string, error) {
	// The metastore lists a missing database as empty.
	if _, err := c.LoadNamespaceProperties(ctx, namespace); err != nil {
		return nil, err //nolint:wrapcheck // The error names the database.
	}
	names, err := c.backend.api().GetAllTables(ctx, namespace[0])
	if err != nil {
		return nil, fmt.Errorf("get table names: %w", err)
	}
	return names, nil
}

package doctor

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"strings"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog"
	"compactor/internal/config"
	"compactor/internal/outcome"
	"compactor/internal/tablename"
)

// storeAttempts allows one retry of an object store request, so that failures show up quickly.
const storeAttempts = 2

func (d *doctor) checkCatalog(ctx context.Context) {
	ctx, cancel := d.withTimeout(ctx)
	defer cancel()

	o := d.setup.CatalogOptions()
	o.Storage.S3.MaxAttempts = storeAttempts
	o.Storage.RetryThrottled = false
	cat, err := d.setup.OpenCatalog(ctx, o)
	if err != nil {
		d.fail(componentCatalog, "connection", err, "check catalog.uri, catalog.warehouse and the catalog's own log")
		return
	}

	d.catalog = cat
	d.store = cat.Store()
	server, _ := cat.Server()
	message := cat.Type() + " catalog"
	if uri := d.cfg.Catalog.URI.String(); uri != "" {
		message += " at " + uri
	}
	if server.Name != "" {
		message += " (" + server.Name + ")"
	}
	d.add(componentCatalog, "connection", OK, message, "")
	if err := cat.CheckWritable(); err != nil {
		d.fail(componentCatalog, "permissions", err, "check the role's privileges")
	}

	d.warnIfUnencrypted(componentCatalog, "catalog.uri", string(d.cfg.Catalog.URI))
	d.checkTable(ctx, cat)
	if server, known := cat.Server(); known && server.HasClock {
		d.checkClock(componentCatalog, server.ClockOffset)
	}
}

// checkTable loads the table that the object store checks use.
func (d *doctor) checkTable(ctx context.Context, cat *catalog.Catalog) {
	ident := d.opts.Table
	if ident == nil {
		for first, err := range cat.Walk(ctx, func(table.Identifier) bool { return true }) {
			if err != nil {
				d.fail(componentCatalog, "tables", fmt.Errorf("list tables: %w", err), "grant these credentials permission to list namespaces and tables")
				return
			}
			if _, err := cat.LoadHeader(ctx, first); !errors.Is(err, catalog.ErrNotIceberg) {
				ident = first
				break
			}
		}
	}
	if ident == nil {
		d.add(componentCatalog, "tables", Warning, "the catalog lists no table", "check catalog.warehouse; compactor run --all fails on an empty catalog")
		return
	}

	tbl, err := cat.LoadTable(ctx, ident)
	if err != nil {
		d.fail(componentCatalog, "table", fmt.Errorf("%s: %w", tablename.String(ident), err), "check the table name and your permission to load it")
		return
	}
	d.table = tbl
	d.add(componentCatalog, "table", OK, fmt.Sprintf("%s loaded, format version %d, at %s; compactor check verifies its files",
		tablename.String(d.table.Identifier()), d.table.Metadata().Version(), d.table.Location()), "")
	if err := d.cfg.CheckTable(strings.Join(ident, "."), tbl.Properties(), ""); err != nil {
		d.fail(componentCatalog, "table", outcome.Mark(outcome.ErrUsage, err), "fix the table properties")
	}
	if err := cat.CheckAtomicCommits(ctx, ident); err != nil {
		d.fail(componentCatalog, "commits", err, "check the metastore's log and your permission to alter the table")
	} else if d.opts.Probe != "" {
		d.probeCommits(ctx, cat)
	}
}

// checkTableEntries reports the entries that match no table. After a typo, the intended table silently
// gets the default retention.
func (d *doctor) checkTableEntries(ctx context.Context) {
	if d.catalog == nil || len(d.cfg.Tables) == 0 {
		return
	}
	ctx, cancel := d.withTimeout(ctx)
	defer cancel()

	unmatched, err := d.setup.UnmatchedEntries(ctx)
	if errors.Is(err, config.ErrNamespacePattern) {
		d.add(componentCatalog, "policies", Error, err.Error(), "correct the entry")
	} else if err != nil {
		d.add(componentCatalog, "policies", Warning, "cannot check the tables entries: "+err.Error(),
			"check that these credentials can list the tables, or raise --timeout")
	}
	for _, entry := range unmatched {
		d.add(componentCatalog, "policies", Warning, fmt.Sprintf("%q (%s) matches no table, so its settings have no effect", entry.Match, entry.Origin),
			"correct or remove the entry; compactor config show --table TABLE prints a table's policy")
	}
}

// warnIfUnencrypted warns if credentials would be sent to a remote host over plain HTTP.
func (d *doctor) warnIfUnencrypted(component, setting, address string) {
	u, err := url.Parse(address)
	if err != nil || u.Scheme != "http" || config.IsLocalHost(u.Hostname()) {
		return
	}
	d.add(component, "encryption", Warning, setting+" uses http: credentials are sent unencrypted", "use https; set ca_cert for a private certificate authority")
}

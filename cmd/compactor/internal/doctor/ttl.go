package doctor

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	icebergcatalog "github.com/apache/iceberg-go/catalog"

	"compactor/internal/config"
	"compactor/internal/step/ttl"
	"compactor/internal/tablename"
)

// checkTTLs checks that each table with a time to live is partitioned by the time in the policy's column.
func (d *doctor) checkTTLs(ctx context.Context) {
	if d.catalog == nil {
		return
	}
	for _, entry := range d.cfg.Tables {
		if entry.TTL.Column != (config.TimeColumn{}) {
			d.checkTTL(ctx, entry.Match)
		}
	}
}

func (d *doctor) checkTTL(ctx context.Context, name string) {
	ctx, cancel := d.withTimeout(ctx)
	defer cancel()

	// checkTableEntries reports an entry that matches no table.
	ident, err := tablename.Parse(name)
	policy := d.cfg.PolicyFor(strings.Join(ident, "."), nil).TTL
	if err != nil || !policy.Enabled {
		return
	}
	tbl, err := d.catalog.LoadTable(ctx, ident)
	if errors.Is(err, icebergcatalog.ErrNoSuchTable) || errors.Is(err, icebergcatalog.ErrNoSuchNamespace) {
		return
	}

	if err == nil {
		err = ttl.CheckColumns(ctx, tbl, ttl.Options{Columns: policy.Column.Names(), OlderThan: time.Duration(policy.OlderThan), Now: d.opts.Now})
	}
	if err != nil {
		d.fail(componentCatalog, "ttl", fmt.Errorf("%s: %w", name, err), "correct the table's ttl policy, or remove it")
		return
	}
	d.add(componentCatalog, "ttl", OK, fmt.Sprintf("%s is partitioned by the time in %s", name, policy.Column), "")
}

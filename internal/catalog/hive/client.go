//nolint:wrapcheck // iceberg-go wraps the errors of its client.
package hive

import (
	"context"
	"errors"
	"fmt"

	hms "github.com/beltran/gohive/hive_metastore"
)

// client adapts the generated client to iceberg-go. iceberg-go's own client has no timeouts, is
// not safe for concurrent use, and calls get_table, which Hive 4.0.1 removed.
type client struct{ backend *backend }

func (c client) GetTable(ctx context.Context, database, name string) (*hms.Table, error) {
	current, err := getTableEntry(ctx, c.backend.dialer, newTableName(database, name))
	return current.definition, err
}

// AlterTable blocks iceberg-go's unconditional commits, which could overwrite another writer's.
func (client) AlterTable(context.Context, string, string, *hms.Table) error {
	return fmt.Errorf("%w: commit to a table from Catalog.LoadTable instead", errors.ErrUnsupported)
}

// Close does nothing, because no connection outlives its request.
func (client) Close() error { return nil }

func (c client) GetAllDatabases(ctx context.Context) ([]string, error) {
	return c.backend.api().GetAllDatabases(ctx)
}

func (c client) GetDatabase(ctx context.Context, name string) (*hms.Database, error) {
	return c.backend.api().GetDatabase(ctx, name)
}

func (c client) CreateDatabase(ctx context.Context, database *hms.Database) error {
	return c.backend.api().CreateDatabase(ctx, database)
}

func (c client) AlterDatabase(ctx context.Context, name string, database *hms.Database) error {
	return c.backend.api().AlterDatabase(ctx, name, database)
}

func (c client) DropDatabase(ctx context.Context, name string, deleteData, cascade bool) error {
	return c.backend.api().DropDatabase(ctx, name, deleteData, cascade)
}

func (c client) GetTables(ctx context.Context, database, pattern string) ([]string, error) {
	return c.backend.api().GetTables(ctx, database, pattern)
}

func (c client) CreateTable(ctx context.Context, definition *hms.Table) error {
	return c.backend.api().CreateTable(ctx, definition)
}

func (c client) DropTable(ctx context.Context, database, name string, deleteData bool) error {
	return c.backend.api().DropTable(ctx, database, name, deleteData)
}

func (c client) Lock(ctx context.Context, request *hms.LockRequest) (*hms.LockResponse, error) {
	return c.backend.api().Lock(ctx, request)
}

func (c client) CheckLock(ctx context.Context, id int64) (*hms.LockResponse, error) {
	return c.backend.api().CheckLock(ctx, &hms.CheckLockRequest{Lockid: id})
}

func (c client) Unlock(ctx context.Context, id int64) error {
	return c.backend.api().Unlock(ctx, &hms.UnlockRequest{Lockid: id})
}

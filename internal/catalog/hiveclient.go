//nolint:wrapcheck // iceberg-go wraps the errors of its client.
package catalog

import (
	"context"
	"errors"
	"fmt"

	hms "github.com/beltran/gohive/hive_metastore"
)

// hiveClient adapts the generated client to iceberg-go. iceberg-go's own client has no timeouts, is
// not safe for concurrent use, and calls get_table, which Hive 4.0.1 removed.
type hiveClient struct{ metastore *hiveMetastore }

func (c hiveClient) GetTable(ctx context.Context, database, name string) (*hms.Table, error) {
	current, err := c.metastore.getSettledTable(ctx, newHiveName(database, name))
	return current.definition, err
}

// AlterTable blocks iceberg-go's unconditional commits, which could overwrite another writer's.
func (hiveClient) AlterTable(context.Context, string, string, *hms.Table) error {
	return fmt.Errorf("%w: commit to a table from Catalog.LoadTable instead", errors.ErrUnsupported)
}

// Close does nothing, because no connection outlives its request.
func (hiveClient) Close() error { return nil }

func (c hiveClient) GetAllDatabases(ctx context.Context) ([]string, error) {
	return c.metastore.api().GetAllDatabases(ctx)
}

func (c hiveClient) GetDatabase(ctx context.Context, name string) (*hms.Database, error) {
	return c.metastore.api().GetDatabase(ctx, name)
}

func (c hiveClient) CreateDatabase(ctx context.Context, database *hms.Database) error {
	return c.metastore.api().CreateDatabase(ctx, database)
}

func (c hiveClient) AlterDatabase(ctx context.Context, name string, database *hms.Database) error {
	return c.metastore.api().AlterDatabase(ctx, name, database)
}

func (c hiveClient) DropDatabase(ctx context.Context, name string, deleteData, cascade bool) error {
	return c.metastore.api().DropDatabase(ctx, name, deleteData, cascade)
}

func (c hiveClient) GetTables(ctx context.Context, database, pattern string) ([]string, error) {
	return c.metastore.api().GetTables(ctx, database, pattern)
}

func (c hiveClient) CreateTable(ctx context.Context, definition *hms.Table) error {
	return c.metastore.api().CreateTable(ctx, definition)
}

func (c hiveClient) DropTable(ctx context.Context, database, name string, deleteData bool) error {
	return c.metastore.api().DropTable(ctx, database, name, deleteData)
}

func (c hiveClient) Lock(ctx context.Context, request *hms.LockRequest) (*hms.LockResponse, error) {
	return c.metastore.api().Lock(ctx, request)
}

func (c hiveClient) CheckLock(ctx context.Context, id int64) (*hms.LockResponse, error) {
	return c.metastore.api().CheckLock(ctx, &hms.CheckLockRequest{Lockid: id})
}

func (c hiveClient) Unlock(ctx context.Context, id int64) error {
	return c.metastore.api().Unlock(ctx, &hms.UnlockRequest{Lockid: id})
}

package hive

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	icecat "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"
	"github.com/apache/thrift/lib/go/thrift"
	hms "github.com/beltran/gohive/hive_metastore"

	"compactor/internal/catalog"
	"compactor/internal/catalog/metastore"
	"compactor/internal/tablename"
)

// lockKey is the table property that turns off metastore locks for all writers of a table.
const lockKey = "engine.hive.lock-enabled"

func (b *backend) ReadPointer(ctx context.Context, ident table.Identifier) (metastore.Pointer, error) {
	base, err := b.getSettledTable(ctx, ident)
	if err != nil {
		return metastore.Pointer{}, err
	}

	swap := func(ctx context.Context, a *catalog.Attempt, next string, meta table.Metadata) error {
		s := swapAttempt{backend: b, attempt: a, base: base, next: next, meta: meta}
		if strings.EqualFold(meta.Properties().Get(lockKey, b.props[lockDefaultKey]), "false") {
			return s.send(ctx, nil)
		}
		return s.sendUnderLock(ctx)
	}
	id := metastore.NewEntryID(b.settings.URI, strings.ToLower(tablename.String(ident)))
	return metastore.Pointer{Location: base.location(), Previous: base.previousLocation(), EntryID: id, Swap: swap}, nil
}

// getIcebergTable returns a table's entry, or an error that wraps ErrNoSuchTable.
func getIcebergTable(ctx context.Context, client thrift.TClient, ident table.Identifier) (tableEntry, error) {
	if len(ident) != 2 {
		return tableEntry{}, fmt.Errorf("%w: a Hive table is named DATABASE.TABLE", icecat.ErrNoSuchTable)
	}

	current, err := getTableEntry(ctx, client, newTableName(ident[0], ident[1]))
	if _, missing := errors.AsType[*hms.NoSuchObjectException](err); missing {
		err = icecat.ErrNoSuchTable
	}
	if err != nil {
		return tableEntry{}, fmt.Errorf("get Hive table: %w", err)
	}
	if current.definition.TableType == metastore.ViewType {
		return tableEntry{}, catalog.ErrView
	}
	if !isIcebergTable(current.definition) {
		return tableEntry{}, fmt.Errorf("%w: the Hive table is %w", icecat.ErrNoSuchTable, catalog.ErrNotIceberg)
	}
	return current, nil
}

// swapAttempt is one attempt to point a table at its next metadata file.
type swapAttempt struct {
	backend *backend
	attempt *catalog.Attempt
	base    tableEntry
	next    string
	meta    table.Metadata // the contents of next
}

// sendUnderLock excludes the writers that compare the location under the table's lock and then alter
// the table unconditionally. They would overwrite a commit that applied between those two steps.
func (s swapAttempt) sendUnderLock(ctx context.Context) error {
	lock := s.backend.newLock(s.base.name())
	defer lock.release(ctx)
	if err := lock.acquire(ctx); err != nil {
		return err
	}

	err := s.send(ctx, lock)
	if err == nil {
		// If the lock expired while this process was paused, the commit may yet be overwritten.
		confirmCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
		defer cancel()
		err = lock.heartbeat(confirmCtx)
	}
	if err != nil && metastore.OutcomeOf(err, s.attempt.Sent.Load(), s.backend) == catalog.Unknown {
		s.backend.inDoubt.Store(s.base.name(), s.base.location())
	}
	return err
}

// send alters the table on the condition that its location is unchanged. lock may be nil.
func (s swapAttempt) send(ctx context.Context, lock *tableLock) error {
	conn, err := s.backend.dialer.connect(ctx)
	if err != nil {
		return err
	}
	defer conn.close()

	// An alter replaces the whole entry, so it must start from the latest owner and parameters.
	current, err := getIcebergTable(ctx, conn, s.attempt.Ident)
	if errors.Is(err, icecat.ErrNoSuchTable) || (err == nil && current.location() != s.base.location()) {
		return catalog.MovedError(s.base.location())
	}
	if err != nil {
		return err
	}
	if err := s.backend.verifySwap(ctx, conn, current); err != nil {
		return err
	}
	if lock != nil {
		if err := lock.heartbeat(ctx); err != nil {
			return err
		}
	}

	parameters := current.nextParameters(s.next, s.meta, s.backend.props.GetInt(maxParameterKey, maxParameter))
	s.attempt.Sent.Store(true)
	err = current.alter(ctx, conn, fieldParameters, hms.Table{Parameters: parameters}, s.base.location())
	if errors.Is(err, errOnDerby) {
		s.backend.onDerby.Store(true) // Only a true condition reveals this, so no harmless probe can.
	}
	return err
}

// isRejection reports whether the metastore rejected an alter before applying it. Any other MetaException
// shows nothing, because a listener can throw it after the change is committed.
func isRejection(err error) bool {
	_, invalid := errors.AsType[*hms.InvalidOperationException](err)
	return invalid || errors.Is(err, errOnDerby)
}

func (b *backend) IsRejection(err error) bool { return isRejection(err) }

// LeftFileUnused is false even for a conflict, which the metastore's internal retry of an alter also causes.
func (b *backend) LeftFileUnused(error) bool { return false }

// getSettledTable is like getIcebergTable. A commit with an unknown outcome can apply after its lock
// is gone, and then be overwritten by the next holder. The caller must not mistake that brief state
// for success and delete files, so such a table is read under its lock.
func (b *backend) getSettledTable(ctx context.Context, ident table.Identifier) (tableEntry, error) {
	var name tableName
	if len(ident) == 2 { // getIcebergTable rejects other names.
		name = newTableName(ident[0], ident[1])
	}
	expected, inDoubt := b.inDoubt.Load(name)
	if !inDoubt {
		return getIcebergTable(ctx, b.dialer, ident)
	}

	lock := b.newLock(name)
	defer lock.release(ctx)
	if err := lock.acquire(ctx); err != nil {
		return tableEntry{}, err
	}
	current, err := getIcebergTable(ctx, b.dialer, ident)
	if err == nil && current.location() != expected {
		b.inDoubt.CompareAndDelete(name, expected) // The commit's condition can no longer hold.
	}
	return current, err
}

func (b *backend) CheckAtomicCommits(ctx context.Context, ident table.Identifier) error {
	conn, err := b.dialer.connect(ctx)
	if err != nil {
		return err
	}
	defer conn.close()

	current, err := getIcebergTable(ctx, conn, ident)
	if err != nil {
		return err
	}
	return b.verifySwap(ctx, conn, current)
}

// verifySwap returns an error unless it is safe to alter current through conn.
func (b *backend) verifySwap(ctx context.Context, conn *connection, current tableEntry) error {
	if current.definition.Parameters["metadata_hash"] != "" {
		return errors.New("encrypted tables are not supported: a commit would invalidate the table's metadata_hash parameter")
	}

	if b.onDerby.Load() {
		return errOnDerby
	}
	if _, known := b.verified.Load(conn.address); known {
		return nil
	}
	if err := verifyConditionalAlter(ctx, conn, current); err != nil {
		return err
	}
	b.verified.Store(conn.address, true)
	return nil
}

// hive4OrLater matches final releases only. The alpha releases of 4.0.0 lack the conditional alter.
var hive4OrLater = regexp.MustCompile(`^([4-9]|\d\d)\.\d+\.\d+$`)

// verifyConditionalAlter returns an error unless the server checks the condition of an alter.
//
// Versions before 4 are inconclusive: 2.3.10 and 3.1.3 both report "3.0", and vendors backport it.
// These servers get a request that they must reject for two reasons: its condition is false, and it
// adds a partition key. A server that knows about conditions reports the first reason.
func verifyConditionalAlter(ctx context.Context, conn *connection, current tableEntry) error {
	if hive4OrLater.MatchString(conn.version) {
		return nil
	}

	const probe = "compactor_probe"
	keys := append(slices.Clone(current.definition.PartitionKeys), &hms.FieldSchema{Name: probe, Type: "string"})
	err := current.alter(ctx, conn, fieldPartitionKeys, hms.Table{PartitionKeys: keys}, probe)
	switch {
	case errors.Is(err, table.ErrCommitFailed):
		return nil
	case err == nil, isRejection(err) && strings.Contains(err.Error(), "partition keys"):
		return catalog.WithAdvice(
			fmt.Errorf("the metastore at %s cannot swap a metadata location atomically, so a commit could overwrite another", conn.address),
			"upgrade it to Hive 4, Hive 2.3.10 or a build with HIVE-26882",
		)
	}
	return fmt.Errorf("check that the metastore supports atomic commits, which requires permission to alter the table: %w", err)
}

package hive

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"strconv"
	"strings"

	icehive "github.com/apache/iceberg-go/catalog/hive"
	"github.com/apache/iceberg-go/table"
	"github.com/apache/thrift/lib/go/thrift"
	hms "github.com/beltran/gohive/hive_metastore"

	"compactor/internal/catalog/metastore"
)

// tableName is the name of a table in lowercase, as the metastore stores it.
type tableName struct{ database, table string }

func newTableName(database, name string) tableName {
	return tableName{database: strings.ToLower(database), table: strings.ToLower(name)}
}

// tableEntry is a table's entry in the metastore, both decoded and as the server sent it.
type tableEntry struct {
	definition *hms.Table
	raw        rawStruct
}

func (t tableEntry) name() tableName {
	return newTableName(t.definition.DbName, t.definition.TableName)
}

func (t tableEntry) location() string { return t.definition.Parameters[icehive.MetadataLocationKey] }

func (t tableEntry) previousLocation() string {
	return t.definition.Parameters[icehive.PreviousMetadataLocationKey]
}

func isIcebergTable(definition *hms.Table) bool {
	isView := definition.TableType == metastore.ViewType
	return !isView && strings.EqualFold(definition.Parameters[icehive.TableTypeKey], icehive.TableTypeIceberg)
}

// clientCapabilities keeps the metastore from failing a request that includes an insert-only Hive table.
func clientCapabilities() *hms.ClientCapabilities {
	return &hms.ClientCapabilities{Values: []hms.ClientCapability{hms.ClientCapability_INSERT_ONLY_TABLES}}
}

// Field IDs in hive_metastore.thrift.
const (
	fieldSuccess       = 0 // of every result
	fieldResultTable   = 1 // of GetTableResult
	fieldNewTable      = 3 // of the arguments of alter_table_with_environment_context
	fieldPartitionKeys = 8 // of Table
	fieldParameters    = 9 // of Table
)

func getTableEntry(ctx context.Context, client thrift.TClient, name tableName) (tableEntry, error) {
	request := hms.NewGetTableRequest()
	request.DbName = name.database
	request.TblName = name.table
	request.Capabilities = clientCapabilities()
	response := rawStruct{}
	if _, err := client.Call(ctx, "get_table_req", &hms.ThriftHiveMetastoreGetTableReqArgs{Req: request}, response); err != nil {
		return tableEntry{}, err //nolint:wrapcheck // The error names the request.
	}

	var result hms.ThriftHiveMetastoreGetTableReqResult
	switch err := convertStruct(ctx, response, &result); {
	case err != nil:
		return tableEntry{}, err
	case result.O1 != nil:
		return tableEntry{}, result.O1
	case result.O2 != nil:
		return tableEntry{}, result.O2
	}

	raw, err := response.nested(ctx, fieldSuccess, fieldResultTable)
	if err != nil {
		return tableEntry{}, err
	}
	return tableEntry{definition: result.Success.Table, raw: raw}, nil
}

// errOnDerby means that the metastore's SQL for the condition is invalid on its database.
var errOnDerby = errors.New("this metastore release cannot swap a metadata location atomically on Derby: move its database to PostgreSQL or MySQL")

// alter replaces one field of the table with the same field of change, on the condition that the
// table's metadata location is expected. A metastore without HIVE-26882 ignores the condition.
func (t tableEntry) alter(ctx context.Context, conn *connection, field int16, change hms.Table, expected string) error {
	change.Sd = &hms.StorageDescriptor{SerdeInfo: &hms.SerDeInfo{}} // The encoder requires them.
	args := rawStruct{}
	err := convertStruct(ctx, &hms.ThriftHiveMetastoreAlterTableWithEnvironmentContextArgs{
		Dbname: t.definition.DbName, TblName: t.definition.TableName, NewTbl_: &change,
		EnvironmentContext: &hms.EnvironmentContext{Properties: map[string]string{
			"expected_parameter_key":   icehive.MetadataLocationKey,
			"expected_parameter_value": expected,
			"DO_NOT_UPDATE_STATS":      "true", // Otherwise the metastore lists the table's directory.
		}},
	}, args)
	if err != nil {
		return err
	}

	changed, err := args.nested(ctx, fieldNewTable)
	if err != nil {
		return err
	}
	updated := maps.Clone(t.raw)
	updated[field] = changed[field]
	if err := args.set(ctx, fieldNewTable, updated); err != nil {
		return err
	}

	var result hms.ThriftHiveMetastoreAlterTableWithEnvironmentContextResult
	switch _, err := conn.Call(ctx, "alter_table_with_environment_context", args, &result); {
	case err != nil:
		return err
	case result.O1 != nil:
		return fmt.Errorf("alter table: %w", result.O1)
	case result.O2 == nil:
		return nil
	case strings.Contains(result.O2.Message, "The table has been modified"):
		return fmt.Errorf("%w: %s", table.ErrCommitFailed, result.O2.Message)
	case strings.Contains(result.O2.Message, "Comparisons between 'CLOB"):
		return errOnDerby
	}
	return fmt.Errorf("alter table: %w", result.O2)
}

// maxParameter is Iceberg Java's default limit on the length of a parameter.
const maxParameter = 32672

// nextParameters returns the table's parameters after a commit of meta, which is stored at location.
// It updates the parameters that Iceberg Java derives from snapshots. Java also copies the schema,
// partition spec, sort order and properties, none of which maintenance changes.
func (t tableEntry) nextParameters(location string, meta table.Metadata, maxLength int) map[string]string {
	const snapshotID, snapshotTime, snapshotSummary = "current-snapshot-id", "current-snapshot-timestamp-ms", "current-snapshot-summary"

	parameters := maps.Clone(t.definition.Parameters)
	parameters[icehive.PreviousMetadataLocationKey] = t.location()
	parameters[icehive.MetadataLocationKey] = location
	parameters["snapshot-count"] = strconv.Itoa(len(meta.Snapshots()))
	for _, stale := range []string{snapshotID, snapshotTime, snapshotSummary, "COLUMN_STATS_ACCURATE"} {
		delete(parameters, stale)
	}

	snapshot := meta.CurrentSnapshot()
	if snapshot == nil {
		return parameters
	}
	if maxLength > 0 {
		parameters[snapshotID] = strconv.FormatInt(snapshot.SnapshotID, 10)
		parameters[snapshotTime] = strconv.FormatInt(snapshot.TimestampMs, 10)
	}

	if snapshot.Summary == nil {
		return parameters
	}
	summary := snapshot.Summary.Properties
	if encoded, err := json.Marshal(summary); err == nil && len(encoded) <= maxLength {
		parameters[snapshotSummary] = string(encoded)
	}
	for statistic, total := range map[string]string{"numFiles": "total-data-files", "numRows": "total-records", "totalSize": "total-files-size"} {
		if value, ok := summary[total]; ok {
			parameters[statistic] = value
		}
	}
	return parameters
}

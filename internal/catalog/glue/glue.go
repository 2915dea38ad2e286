// Package glue implements the AWS Glue Data Catalog.
package glue

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/apache/iceberg-go"
	icecat "github.com/apache/iceberg-go/catalog"
	iceglue "github.com/apache/iceberg-go/catalog/glue"
	"github.com/apache/iceberg-go/table"
	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/aws/retry"
	"github.com/aws/aws-sdk-go-v2/credentials"
	awsglue "github.com/aws/aws-sdk-go-v2/service/glue"
	"github.com/aws/aws-sdk-go-v2/service/glue/types"
	"github.com/aws/smithy-go"

	"compactor/internal/catalog"
	"compactor/internal/catalog/httpapi"
	"compactor/internal/catalog/metastore"
	"compactor/internal/store/backends"
)

// Name is the value of catalog.type.
const Name = "glue"

// Type describes Glue catalogs.
func Type() catalog.Type {
	return catalog.Type{
		Name:               Name,
		URI:                catalog.URIRules{Doc: "Glue: an optional endpoint.", IsHTTP: true},
		FlatLowercaseNames: true,
		Validate:           validate,
		New:                func(o catalog.Options) catalog.Backend { return &backend{settings: o.Catalog} },
	}
}

// validWarehouse matches no warehouse, a catalog ID, and the location of new tables.
var validWarehouse = regexp.MustCompile(`^$|^\d{12}(:.+)?$|://`)

func validate(s catalog.Settings) []catalog.InvalidSetting {
	if s.Properties[iceglue.CatalogIdKey] != "" || validWarehouse.MatchString(s.Warehouse) {
		return nil
	}
	return []catalog.InvalidSetting{{Key: "catalog.warehouse", Problem: "is not a Glue catalog ID: use the 12-digit account ID, " +
		"followed by :NAME for a nested catalog, or omit it to use the credentials' account; to set a lock key prefix, use claim.realm"}}
}

// clientProperties takes a warehouse that is not a URI for a catalog ID, unless a property sets the ID.
func clientProperties(s catalog.Settings) map[string]string {
	if s.Warehouse == "" || strings.Contains(s.Warehouse, "://") {
		return metastore.ClientProperties(s)
	}

	props := metastore.ClientProperties(catalog.Settings{Properties: s.Properties})
	props[iceglue.CatalogIdKey] = cmp.Or(props[iceglue.CatalogIdKey], s.Warehouse)
	return props
}

// backend keeps pointers in the parameters of Glue tables.
type backend struct {
	*metastore.Tables
	catalog.Restrictions

	settings    catalog.Settings
	http        *httpapi.Client
	api         *awsglue.Client
	catalogID   *string // nil selects the catalog of the caller's account
	skipArchive bool
}

func (b *backend) Connect(ctx context.Context, storage *backends.Store) error {
	props := clientProperties(b.settings)
	cfg, err := storage.AWSConfig(ctx)
	if err != nil {
		return fmt.Errorf("load Glue credentials: %w", err)
	}
	cfg.Region = cmp.Or(props[iceglue.Region], b.settings.SigningRegion, cfg.Region)
	if cfg.Region == "" {
		return errors.New("no region is set: set catalog.signing_region or AWS_REGION")
	}
	if key := props[iceglue.AccessKeyID]; key != "" {
		cfg.Credentials = aws.NewCredentialsCache(
			credentials.NewStaticCredentialsProvider(key, props[iceglue.SecretAccessKey], props[iceglue.SessionToken]))
	}
	if endpoint := cmp.Or(b.settings.URI, props[iceglue.Endpoint]); endpoint != "" {
		cfg.BaseEndpoint = aws.String(endpoint)
	}

	if b.http, err = httpapi.New(b.settings, nil); err != nil {
		return err
	}
	cfg.HTTPClient = httpClient{b.http}
	cfg.Retryer = func() aws.Retryer { return retryer{retry.NewStandard()} }
	cfg.APIOptions = append(slices.Clone(cfg.APIOptions), boundPages)

	inner, err := iceglue.NewCatalog(iceglue.WithAwsConfig(cfg), iceglue.WithAwsProperties(clientProperties(b.settings)))
	if err != nil {
		return err //nolint:wrapcheck // Open names the catalog.
	}

	b.api = awsglue.NewFromConfig(cfg)
	b.skipArchive = iceberg.Properties(props).GetBool(iceglue.SkipArchive, iceglue.SkipArchiveDefault)
	if id := props[iceglue.CatalogIdKey]; id != "" {
		b.catalogID = &id
	}
	b.Tables = metastore.NewTables(withoutLinks{Catalog: inner, backend: b}, b, storage, props)
	return nil
}

func (b *backend) Close() error {
	b.http.Close()
	return nil
}

// Parameters of an Iceberg table in Glue.
const (
	paramTableType        = "table_type"
	paramLocation         = "metadata_location"
	paramPreviousLocation = "previous_metadata_location"
)

// getTable returns the definition of an Iceberg table.
func (b *backend) getTable(ctx context.Context, ident table.Identifier) (*types.Table, error) {
	if len(ident) != 2 {
		return nil, fmt.Errorf("%w: a Glue table is named DATABASE.TABLE", icecat.ErrNoSuchTable)
	}

	response, err := b.api.GetTable(ctx, &awsglue.GetTableInput{CatalogId: b.catalogID, DatabaseName: &ident[0], Name: &ident[1]})
	if _, missing := errors.AsType[*types.EntityNotFoundException](err); missing {
		err = icecat.ErrNoSuchTable
	}
	if err != nil {
		return nil, fmt.Errorf("get Glue table: %w", err)
	}
	if response.Table == nil {
		return nil, errors.New("get Glue table: the response has no table")
	}
	if !strings.EqualFold(response.Table.Parameters[paramTableType], "iceberg") {
		if aws.ToString(response.Table.TableType) == metastore.ViewType {
			return nil, catalog.ErrView
		}
		return nil, fmt.Errorf("%w: the Glue table is %w", icecat.ErrNoSuchTable, catalog.ErrNotIceberg)
	}
	b.SetRestriction(ident, restriction(response.Table))
	return response.Table, nil
}

// restriction returns why an entry is not a plain table, or "". Glue or another service maintains the files of such an
// entry, and an update would erase the attributes that make it what it is.
func restriction(entry *types.Table) string {
	const useREST = "; for Amazon S3 Tables, use its REST endpoint with catalog.type rest, as in docs/guides/catalogs.md"
	kind := aws.ToString(entry.TableType)
	switch {
	case entry.ViewDefinition != nil || aws.ToBool(entry.IsMaterializedView) || aws.ToBool(entry.IsMultiDialectView):
		return "Glue defines it as a view, and the view's refresh maintains its files"
	case entry.FederatedTable != nil:
		return "Glue only mirrors it from another catalog; maintain it through that catalog" + useREST
	case !slices.Contains([]string{"", "EXTERNAL_TABLE", "MANAGED_TABLE"}, strings.ToUpper(kind)):
		return fmt.Sprintf("its type in Glue is %q; leave it to the service that has created it", kind) + useREST
	}
	return ""
}

var errNoVersionID = errors.New("the Glue table has no version ID, so it cannot be updated atomically")

// quotaAdvice is for the only quota that an update can reach: Glue archives a table's old definition with each commit
// that does not skip that.
const quotaAdvice = "Glue's quota of table versions, for this table or the account, is used up: delete old versions with " +
	"aws glue batch-delete-table-version, or raise the quota in Service Quotas, and set glue.skip-archive=true in all writers"

func (b *backend) ReadPointer(ctx context.Context, ident table.Identifier) (metastore.Pointer, error) {
	current, err := b.getTable(ctx, ident)
	if err != nil {
		return metastore.Pointer{}, err
	}

	swap := func(ctx context.Context, a *catalog.Attempt, next string, _ table.Metadata) error {
		if err := b.CheckPlain(ident); err != nil { // The entry may have changed since the step began.
			return err
		}
		if aws.ToString(current.VersionId) == "" {
			return errNoVersionID
		}

		// httpClient finds the attempt in the context and marks it as sent.
		_, err := b.api.UpdateTable(httpapi.WithAttempt(ctx, a), &awsglue.UpdateTableInput{
			CatalogId:    b.catalogID,
			DatabaseName: &ident[0],
			TableInput:   tableInput(current, next),
			VersionId:    current.VersionId,
			SkipArchive:  aws.Bool(b.skipArchive),
		})
		if _, conflict := errors.AsType[*types.ConcurrentModificationException](err); conflict {
			return fmt.Errorf("%w: %w", table.ErrCommitFailed, err)
		}
		if _, isFull := errors.AsType[*types.ResourceNumberLimitExceededException](err); isFull {
			err = catalog.WithAdvice(err, quotaAdvice)
		}
		if err != nil {
			return fmt.Errorf("update Glue table: %w", err)
		}
		return nil
	}
	return metastore.Pointer{
		Location: current.Parameters[paramLocation], Previous: current.Parameters[paramPreviousLocation],
		EntryID: b.entryID(current), Swap: swap,
	}, nil
}

// IsRejection accepts only known, final error codes. Glue returns status 400 for almost every error,
// including some timeouts.
func (b *backend) IsRejection(err error) bool {
	api, ok := errors.AsType[smithy.APIError](err)
	return ok && slices.Contains([]string{
		"AccessDeniedException", "EntityNotFoundException", "InvalidInputException", "ValidationException",
		"UnrecognizedClientException", "InvalidSignatureException", "ExpiredTokenException", "IncompleteSignatureException",
		"ResourceNumberLimitExceededException",
	}, api.ErrorCode())
}

// LeftFileUnused is false even for a conflict, which a proxy that repeats an accepted request also causes.
func (b *backend) LeftFileUnused(error) bool { return false }

// tableInput returns the definition of current with a new metadata location. UpdateTable erases
// every attribute that its input omits. Maintenance changes neither the schema nor the location of
// a table, so the storage descriptor stays valid.
func tableInput(current *types.Table, next string) *types.TableInput {
	parameters := maps.Clone(current.Parameters)
	parameters[paramPreviousLocation] = current.Parameters[paramLocation]
	parameters[paramLocation] = next

	input := &types.TableInput{
		Name:              current.Name,
		Description:       current.Description,
		LastAccessTime:    current.LastAccessTime,
		LastAnalyzedTime:  current.LastAnalyzedTime,
		Parameters:        parameters,
		PartitionKeys:     current.PartitionKeys,
		Retention:         current.Retention,
		StorageDescriptor: current.StorageDescriptor,
		TableType:         current.TableType,
		TargetTable:       current.TargetTable,
		ViewExpandedText:  current.ViewExpandedText,
		ViewOriginalText:  current.ViewOriginalText,
	}
	if aws.ToString(current.Owner) != "" { // An empty owner is not valid input.
		input.Owner = current.Owner
	}
	return input
}

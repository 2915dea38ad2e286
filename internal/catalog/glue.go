package catalog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"strings"

	"github.com/apache/iceberg-go"
	icecat "github.com/apache/iceberg-go/catalog"
	iceglue "github.com/apache/iceberg-go/catalog/glue"
	"github.com/apache/iceberg-go/table"
	"github.com/aws/aws-sdk-go-v2/aws"
	awsmiddleware "github.com/aws/aws-sdk-go-v2/aws/middleware"
	"github.com/aws/aws-sdk-go-v2/aws/retry"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/glue"
	"github.com/aws/aws-sdk-go-v2/service/glue/types"
)

const (
	glueUpdate = "UpdateTable"
	glueTarget = "X-Amz-Target"
)

func (c *Catalog) openGlue(ctx context.Context, o Options) error {
	props := o.Catalog.Properties
	cfg, err := c.store.AWSConfig(ctx)
	if err != nil {
		return fmt.Errorf("load Glue credentials: %w", err)
	}
	if cfg.Region = cmp.Or(props[iceglue.Region], o.Catalog.SigningRegion, cfg.Region); cfg.Region == "" {
		return errors.New("no region is set: set catalog.signing_region or AWS_REGION")
	}
	if key := props[iceglue.AccessKeyID]; key != "" {
		cfg.Credentials = aws.NewCredentialsCache(
			credentials.NewStaticCredentialsProvider(key, props[iceglue.SecretAccessKey], props[iceglue.SessionToken]))
	}
	if endpoint := cmp.Or(o.Catalog.URI, props[iceglue.Endpoint]); endpoint != "" {
		cfg.BaseEndpoint = aws.String(endpoint)
	}

	t, err := newTransport(o.Catalog)
	if err != nil {
		return err
	}
	c.closers = append(c.closers, t.close)
	cfg.HTTPClient = &glueClient{transport: t}
	cfg.Retryer = func() aws.Retryer { return glueRetryer{retry.NewStandard()} }

	inner, err := iceglue.NewCatalog(iceglue.WithAwsConfig(cfg), iceglue.WithAwsProperties(o.Catalog.clientProperties()))
	if err != nil {
		return err //nolint:wrapcheck // Open names the catalog.
	}
	c.client, c.metastore = inner, newGlueMetastore(cfg, o.Catalog.clientProperties())
	return nil
}

// glueRetryer is the SDK's standard retryer, except that it never retries UpdateTable. A retry of an
// applied request would conflict with its own new version and look like another writer's commit.
type glueRetryer struct{ *retry.Standard }

var errNotRetried = errors.New("UpdateTable is never retried")

// GetRetryToken denies retries of UpdateTable.
func (r glueRetryer) GetRetryToken(ctx context.Context, err error) (func(error) error, error) {
	if awsmiddleware.GetOperationName(ctx) == glueUpdate {
		return nil, errNotRetried
	}
	return r.Standard.GetRetryToken(ctx, err) //nolint:wrapcheck // The SDK inspects its own error.
}

// glueClient applies the timeout to every request and tracks the commit request.
type glueClient struct{ transport *transport }

func (g *glueClient) Do(req *http.Request) (*http.Response, error) {
	a := attemptFrom(req.Context())
	if a == nil || !strings.HasSuffix(req.Header.Get(glueTarget), "."+glueUpdate) {
		return g.transport.sendWithTimeout(g.transport.pooled, req)
	}
	return g.transport.commitOnce(a, req)
}

// Parameters of an Iceberg table in Glue.
const (
	glueTableType        = "table_type"
	glueLocation         = "metadata_location"
	gluePreviousLocation = "previous_metadata_location"
)

// glueMetastore keeps pointers in the parameters of AWS Glue tables.
type glueMetastore struct {
	client      *glue.Client
	catalogID   *string // nil selects the catalog of the caller's account
	skipArchive bool
}

func newGlueMetastore(cfg aws.Config, props iceberg.Properties) glueMetastore {
	m := glueMetastore{client: glue.NewFromConfig(cfg), skipArchive: props.GetBool(iceglue.SkipArchive, iceglue.SkipArchiveDefault)}
	if id := props[iceglue.CatalogIdKey]; id != "" {
		m.catalogID = &id
	}
	return m
}

func (m glueMetastore) readPointer(ctx context.Context, ident table.Identifier) (metadataPointer, error) {
	if len(ident) != 2 {
		return metadataPointer{}, fmt.Errorf("%w: a Glue table is named DATABASE.TABLE", icecat.ErrNoSuchTable)
	}

	response, err := m.client.GetTable(ctx, &glue.GetTableInput{CatalogId: m.catalogID, DatabaseName: &ident[0], Name: &ident[1]})
	if _, missing := errors.AsType[*types.EntityNotFoundException](err); missing {
		err = icecat.ErrNoSuchTable
	}
	if err != nil {
		return metadataPointer{}, fmt.Errorf("get Glue table: %w", err)
	}

	current := response.Table
	switch {
	case current == nil || !strings.EqualFold(current.Parameters[glueTableType], "iceberg"):
		return metadataPointer{}, fmt.Errorf("%w: the Glue table is not an Iceberg table", icecat.ErrNoSuchTable)
	case aws.ToString(current.VersionId) == "":
		return metadataPointer{}, errors.New("the Glue table has no version ID, so it cannot be updated atomically")
	}

	swap := func(ctx context.Context, a *commitAttempt, next string, _ table.Metadata) error {
		// glueClient finds the attempt in the context and marks it as sent.
		_, err := m.client.UpdateTable(withAttempt(ctx, a), &glue.UpdateTableInput{
			CatalogId:    m.catalogID,
			DatabaseName: &ident[0],
			TableInput:   glueTableInput(current, next),
			VersionId:    current.VersionId,
			SkipArchive:  aws.Bool(m.skipArchive),
		})
		if _, conflict := errors.AsType[*types.ConcurrentModificationException](err); conflict {
			return fmt.Errorf("%w: %w", table.ErrCommitFailed, err)
		}
		if err != nil {
			return fmt.Errorf("update Glue table: %w", err)
		}
		return nil
	}
	return metadataPointer{location: current.Parameters[glueLocation], swap: swap}, nil
}

// glueTableInput returns the definition of current with a new metadata location. UpdateTable erases
// every attribute that its input omits. Maintenance changes neither the schema nor the location of
// a table, so the storage descriptor stays valid.
func glueTableInput(current *types.Table, next string) *types.TableInput {
	parameters := maps.Clone(current.Parameters)
	parameters[gluePreviousLocation] = current.Parameters[glueLocation]
	parameters[glueLocation] = next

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

package catalog

import (
	"context"
	"fmt"
	"maps"
	"net/url"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/catalog/rest"
	"github.com/aws/aws-sdk-go-v2/credentials"

	"compactor/internal/redact"
)

const propSnapshotMode = "snapshot-loading-mode"

func (c *Catalog) openREST(ctx context.Context, o Options) error {
	transport, err := newTransport(o.Catalog)
	if err != nil {
		return err
	}
	c.transport, c.closers = transport, append(c.closers, transport.close)
	transport.tls, transport.delegation = newTLSPolicy(o), newDelegationPolicy(o)
	if o.Catalog.usesGoogleAuth() {
		if transport.google, err = newGoogleAuth(ctx, o.Catalog, transport.pooled); err != nil {
			return err
		}
	}

	opts, err := c.restOptions(ctx, o)
	if err != nil {
		return err
	}
	opts = append(opts, rest.WithCustomTransport(transport))

	var config []byte
	ctx, cancel := c.withTimeout(withRecordedBody(ctx, &config))
	defer cancel()
	inner, err := runCancelable(ctx,
		func() (*rest.Catalog, error) { return rest.NewCatalog(ctx, o.Catalog.Name, o.Catalog.URI, opts...) },
		func(abandoned *rest.Catalog) { _ = abandoned.Close() }) // The caller has already returned.
	if err != nil {
		return err
	}
	c.client = inner // Assigning before the error check could store a typed nil.
	c.restConfig, err = mergeCatalogConfig(o.Catalog, config)
	if isLakekeeper(c.restConfig) {
		transport.delegation.decline = clientManaged
	}
	return err
}

func (c *Catalog) restOptions(ctx context.Context, o Options) ([]rest.Option, error) {
	s := o.Catalog
	props := iceberg.Properties{}
	maps.Copy(props, s.Properties)
	// If the server sent only referenced snapshots, the files of all others would look like orphans.
	props[propSnapshotMode] = string(rest.SnapshotModeAll)
	opts := []rest.Option{rest.WithAdditionalProps(props)}

	for _, option := range []struct {
		value string
		with  func(string) rest.Option
	}{
		{s.Warehouse, rest.WithWarehouseLocation}, {s.Credential, rest.WithCredential}, {s.Token, rest.WithOAuthToken}, {s.Scope, rest.WithScope},
		// iceberg-go omits these from the first token request if they are passed as properties.
		{props["audience"], rest.WithAudience}, {props["resource"], rest.WithResource},
	} {
		if option.value != "" {
			opts = append(opts, option.with(option.value))
		}
	}

	if o.UserAgent != "" {
		opts = append(opts, rest.WithHeaders(map[string]string{"User-Agent": o.UserAgent}))
	}
	if s.OAuth2ServerURI != "" {
		u, err := url.Parse(s.OAuth2ServerURI)
		if err != nil || u.Host == "" {
			return nil, fmt.Errorf("the OAuth2 server URI %q is not a URL", redact.Address(s.OAuth2ServerURI))
		}
		opts = append(opts, rest.WithAuthURI(u))
	}

	if s.SigV4 {
		cfg, err := c.store.AWSConfig(ctx)
		if err != nil {
			return nil, fmt.Errorf("load signing credentials: %w", err)
		}
		if id := props["client.access-key-id"]; id != "" {
			cfg.Credentials = credentials.NewStaticCredentialsProvider(id, props["client.secret-access-key"], props["client.session-token"])
		}
		c.transport.delegation.sigV4 = cfg.Credentials
		opts = append(opts, rest.WithSigV4RegionSvc(s.SigningRegion, s.SigningName), rest.WithAwsConfig(cfg))
	}
	return opts, nil
}

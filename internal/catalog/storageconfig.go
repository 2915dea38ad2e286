package catalog

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"

	"github.com/apache/iceberg-go/catalog/rest"
	icebergio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/tablename"
	"compactor/internal/store"
)

// iceberg-go merges table properties into the configuration of a table's FileIO, which would let the
// table's owner choose endpoints, signers and credentials. This file builds that configuration from
// the operator's settings and the catalog's responses instead (docs/adr/0011-table-metadata-is-untrusted.md).

const (
	propRemoteSigning = "s3.remote-signing-enabled"
	propAccessKeyID   = "s3.access-key-id"
	propClientRegion  = "client.region"
	propDeleteEnabled = "s3.delete-enabled"
)

type recordedBodyKey struct{}

// withRecordedBody returns a context in which the transport stores the body of each read response in body.
func withRecordedBody(ctx context.Context, body *[]byte) context.Context {
	return context.WithValue(ctx, recordedBodyKey{}, body)
}

func recordBody(req *http.Request, body []byte) {
	if dst, ok := req.Context().Value(recordedBodyKey{}).(*[]byte); ok && !isTokenRequest(req) {
		*dst = body
	}
}

// mergeCatalogConfig combines a /v1/config response with the operator's properties, in the order of the
// REST specification: server defaults, client properties, server overrides.
func mergeCatalogConfig(s Settings, body []byte) (map[string]string, error) {
	var response struct {
		Defaults  map[string]string `json:"defaults"`
		Overrides map[string]string `json:"overrides"`
	}
	if len(body) > 0 {
		if err := json.Unmarshal(body, &response); err != nil {
			return nil, fmt.Errorf("decode catalog configuration: %w", err)
		}
	}

	config := map[string]string{}
	maps.Copy(config, response.Defaults)
	maps.Copy(config, s.Properties)
	maps.Copy(config, response.Overrides)

	// S3 Tables keeps its buckets in the region of the catalog.
	if service := cmp.Or(s.SigningName, config["rest.signing-name"]); service == "s3" || service == "s3tables" {
		config[propClientRegion] = cmp.Or(config[propClientRegion], s.SigningRegion, config["rest.signing-region"])
	}
	return config, nil
}

// loadWithTrustedStorage loads a table whose FileIO is independent of its table properties.
func (c *Catalog) loadWithTrustedStorage(ctx context.Context, ident table.Identifier) (*table.Table, error) {
	var body []byte
	ctx = withRecordedBody(ctx, &body)
	tbl, err := c.loadCurrent(ctx, ident)
	if err == nil && c.transport != nil && c.transport.delegation.neededFor(tbl.Location()) {
		tbl, err = c.client.LoadTable(withDelegation(ctx), c.escapeIdentifier(ident))
	}
	if err != nil {
		return nil, explainFormatVersion(err, body)
	}

	if c.transport == nil { // Not REST: Context supplies the FileIO properties.
		c.warnIgnoredProperties(ctx, ident, tbl.Properties(), c.settings.Properties)
		return tbl, nil
	}

	config, err := c.tableStorageConfig(tbl, body)
	if err != nil {
		return nil, err
	}
	c.warnIgnoredProperties(ctx, ident, tbl.Properties(), config)

	meta, err := withResponseDefaults(tbl.Metadata(), body)
	if err != nil {
		return nil, err
	}
	return table.New(ident, meta, tbl.MetadataLocation(), c.trustedFileIO(tbl, config), c), nil
}

// trustedFileIO returns a FileIO factory that starts from config and applies refreshed credentials to it.
func (c *Catalog) trustedFileIO(tbl *table.Table, config map[string]string) func(context.Context) (icebergio.IO, error) {
	var mu sync.Mutex // guards config
	return func(ctx context.Context) (icebergio.IO, error) {
		// iceberg-go calls the catalog's credentials endpoint when a refresh is due. Only that response
		// is used; the FileIO that iceberg-go builds is discarded.
		var body []byte
		if _, err := tbl.FS(withRecordedBody(withDelegation(ctx), &body)); err != nil {
			return nil, fmt.Errorf("create FileIO: %w", err)
		}
		var response storageResponse
		if len(body) > 0 {
			if err := json.Unmarshal(body, &response); err != nil {
				return nil, fmt.Errorf("decode refreshed credentials: %w", err)
			}
		}

		refreshed := credentialsFor(tbl.MetadataLocation(), response.Credentials)
		if err := c.transport.tls.checkStorage(refreshed); err != nil {
			return nil, err
		}

		mu.Lock()
		defer mu.Unlock()
		maps.Copy(config, refreshed)
		c.transport.delegation.discardDelegated(config, c.settings.Properties)
		return c.store.FS(ctx, config), nil
	}
}

// storageResponse holds the storage settings of a load table or load credentials response.
type storageResponse struct {
	Config      map[string]string        `json:"config"`
	Credentials []rest.StorageCredential `json:"storage-credentials"`
}

// tableStorageConfig returns the FileIO properties for a REST load response: the catalog's configuration,
// overridden by the response's config, overridden by its storage credentials. The operator's
// credentials take precedence over all of these.
func (c *Catalog) tableStorageConfig(tbl *table.Table, body []byte) (map[string]string, error) {
	var response storageResponse
	if err := json.Unmarshal(body, &response); err != nil {
		return nil, fmt.Errorf("decode table configuration: %w", err)
	}
	credentials := credentialsFor(tbl.MetadataLocation(), response.Credentials)
	vended := cmp.Or(credentials[propAccessKeyID], response.Config[propAccessKeyID]) != ""

	// A catalog may copy table properties into config, so an entry that equals a table property may
	// have come from the table's owner.
	config, untrusted := maps.Clone(c.restConfig), tbl.Properties()
	for name, value := range response.Config {
		ownerValue, set := untrusted[name]
		echoed := set && ownerValue == value
		if !echoed || safeWhenEchoed(name, value, vended) {
			config[name] = value
		}
	}
	maps.Copy(config, credentials)
	c.transport.delegation.discardDelegated(config, c.settings.Properties)

	// A table's owner may forbid deletes, as with gc.enabled, but never allow them.
	if value := untrusted[propDeleteEnabled]; strings.EqualFold(value, "false") {
		config[propDeleteEnabled] = value
	}
	return config, c.transport.tls.checkStorage(config)
}

// safeWhenEchoed is the allowlist of config entries that apply even if a table property repeats them.
// None selects a server or an identity, and dropping them would let the table's owner cancel a
// requirement of the catalog, such as encryption, by repeating it.
func safeWhenEchoed(name, value string, vended bool) bool {
	switch name {
	case "s3.region", propClientRegion, "s3.path-style-access", "s3.sse.key", "s3.write.storage-class":
		return value != ""
	case "s3.sse.type":
		return value != "" && !strings.EqualFold(value, "none")
	case propRemoteSigning:
		return strings.EqualFold(value, "true") && !vended
	}
	return strings.HasPrefix(name, "s3.write.tags.")
}

// credentialsFor returns the storage credentials with the longest prefix that matches location.
func credentialsFor(location string, all []rest.StorageCredential) map[string]string {
	var best map[string]string
	longest := -1
	for _, credential := range all {
		if strings.HasPrefix(location, credential.Prefix) && len(credential.Prefix) > longest {
			best, longest = credential.Config, len(credential.Prefix)
		}
	}
	return best
}

// isOnThisMachine reports whether a table's metadata file is on this machine. Only such a table may refer to local files.
func (c *Catalog) isOnThisMachine(ctx context.Context, tbl *table.Table) bool {
	if !store.IsLocal(tbl.MetadataLocation()) {
		return false
	}
	if c.settings.Type != TypeREST {
		return true // This process has just read the file.
	}

	// The table's owner may have made the server write the file to the server's own disk.
	_, err := c.store.FS(ctx, nil).Stat(tbl.MetadataLocation())
	return err == nil
}

// warnIgnoredProperties logs each storage setting that has no effect, once. Values may be secret and are not logged.
func (c *Catalog) warnIgnoredProperties(ctx context.Context, ident table.Identifier, tableProps, config map[string]string) {
	if ctx.Value(withoutWarningsKey{}) != nil {
		return
	}

	firstTime := func(scope, name string) bool {
		_, seen := c.warned.LoadOrStore([2]string{scope, name}, true)
		return !seen
	}

	for _, name := range slices.Sorted(maps.Keys(config)) {
		if advice, unsupported := store.UnsupportedProperty(name, config[name]); unsupported && firstTime("", name) {
			c.log.Warn().Str("property", name).Str("advice", advice).Msg("ignoring unsupported FileIO property")
		}
	}

	tableName := tablename.String(ident)
	for _, name := range slices.Sorted(maps.Keys(tableProps)) {
		family, _, _ := strings.Cut(name, ".")
		isStorageSetting := slices.Contains([]string{"s3", "gcs", "adls", "signer", "client", "http-client"}, family)
		if isStorageSetting && config[name] != tableProps[name] && firstTime(tableName, name) {
			c.log.Warn().Str("table", tableName).Str("property", name).
				Msg("ignoring storage setting in table properties; set it in catalog.properties if you trust it")
		}
	}
}

type withoutWarningsKey struct{}

// WithoutWarnings returns a context for loading tables that the caller does not maintain. LoadTable
// then logs nothing about their properties.
func WithoutWarnings(ctx context.Context) context.Context {
	return context.WithValue(ctx, withoutWarningsKey{}, true)
}

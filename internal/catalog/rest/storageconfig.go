package rest

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	icerest "github.com/apache/iceberg-go/catalog/rest"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog"
	"compactor/internal/iceberg/metadatajson"
	"compactor/internal/limits"
	"compactor/internal/store"
)

// iceberg-go merges table properties into the configuration of a table's FileIO, which would let the
// table's owner choose endpoints, signers and credentials. This file builds that configuration from
// the operator's settings and the catalog's responses instead (docs/adr/0011-table-metadata-is-untrusted.md).

type recordedBodyKey struct{}

// withRecordedBody returns a context in which the transport stores the body of each read response in body.
func withRecordedBody(ctx context.Context, body *[]byte) context.Context {
	return context.WithValue(ctx, recordedBodyKey{}, body)
}

func recordBody(req *http.Request, body []byte) {
	if dst, ok := req.Context().Value(recordedBodyKey{}).(*[]byte); ok {
		*dst = body
	}
}

// LoadTable loads a table, and a FileIO configuration that is independent of its table properties.
func (b *backend) LoadTable(ctx context.Context, ident table.Identifier) (*table.Table, store.Config, error) {
	var body []byte
	ctx = withRecordedBody(ctx, &body)
	tbl, err := b.loadVersion(ctx, ident)
	if err == nil && b.transport.delegation.neededFor(tbl.Location()) {
		tbl, err = b.loadVersion(withDelegation(ctx, true), ident)
	}
	if isVendingRejected(err) && !b.transport.delegation.isRequired { // Iceberg Java does not ask by default.
		tbl, err = b.loadVersion(withDelegation(ctx, false), ident)
	}
	if err != nil {
		return nil, nil, catalog.ExplainUnsupported(err, body)
	}

	config, err := b.tableStorageConfig(ident, tbl, body)
	if err != nil {
		return nil, nil, err
	}
	restriction := ""
	if strings.EqualFold(config[""][propScanPlanning], serverPlanning) {
		restriction = "the catalog sets " + propScanPlanning + "=server, so clients may not read its manifests; leave its maintenance to the catalog"
	}
	b.SetRestriction(ident, restriction)

	// Unlike catalog.WithColumnDefaults, read the column defaults from the response. Other clients take theirs from
	// it, and it needs no access to the table's storage.
	meta, err := metadatajson.ResolveDefaults(tbl.Metadata(), func() ([]byte, error) {
		var response struct {
			Metadata json.RawMessage `json:"metadata"`
		}
		if err := json.Unmarshal(body, &response); err != nil {
			return nil, fmt.Errorf("parse catalog response: %w", err)
		}
		return response.Metadata, nil
	})
	if err != nil {
		return nil, nil, err
	}
	return table.New(ident, meta, tbl.MetadataLocation(), nil, nil), config, nil
}

// storageResponse holds the storage settings of a load table response.
type storageResponse struct {
	Config      map[string]string           `json:"config"`
	Credentials []icerest.StorageCredential `json:"storage-credentials"`
	Signing     *signingConfig              `json:"remote-signing-config"`
}

// tableStorageConfig returns the FileIO properties for a REST load response: the catalog's configuration,
// overridden by the response's config, overridden by the storage credentials of each prefix. The
// operator's credentials take precedence over all of these.
func (b *backend) tableStorageConfig(ident table.Identifier, tbl *table.Table, body []byte) (store.Config, error) {
	var response storageResponse
	if err := json.Unmarshal(body, &response); err != nil {
		return nil, fmt.Errorf("decode table configuration: %w", err)
	}

	vended := response.Config[store.PropAccessKeyID] != "" ||
		slices.ContainsFunc(response.Credentials, func(c icerest.StorageCredential) bool { return c.Config[store.PropAccessKeyID] != "" })

	// A catalog may copy table properties into config, so an entry that equals a table property may
	// have come from the table's owner.
	shared := maps.Clone(b.config)
	untrusted := tbl.Properties()
	for name, value := range response.Config {
		ownerValue, set := untrusted[name]
		echoed := set && ownerValue == value
		if !echoed || safeWhenEchoed(name, value, vended) {
			shared[name] = value
		} else {
			store.NoteIgnored(shared, name, value)
		}
	}

	// Each prefix gets a copy of the shared settings.
	if err := limits.CatalogSettings().Check(int64(len(shared)) * int64(len(response.Credentials))); err != nil {
		return nil, fmt.Errorf("the table's storage configuration %w", err)
	}
	config := configByPrefix(shared, response.Credentials, tbl.MetadataLocation())
	for _, props := range config {
		b.transport.delegation.discardDelegated(props, b.settings.Properties)
		b.configureSigner(props, ident, response.Signing)

		// A table's owner may forbid deletes, as with gc.enabled, but never allow them.
		if value := untrusted[store.PropDeleteEnabled]; strings.EqualFold(value, "false") {
			props[store.PropDeleteEnabled] = value
		}
		if err := b.transport.tls.checkStorage(props); err != nil {
			return nil, err
		}
	}

	// Prefixes are kept only if they make a difference, because the store does not copy between them.
	for _, props := range config {
		if !maps.Equal(props, config[""]) {
			return config, nil
		}
	}
	return store.Config{"": config[""]}, nil
}

// configByPrefix combines the shared properties with the credentials of each prefix.
func configByPrefix(shared map[string]string, credentials []icerest.StorageCredential, metadataLocation string) store.Config {
	config := store.Config{"": shared}
	for _, credential := range credentials {
		props := maps.Clone(shared)
		if key := credential.Config[store.PropAccessKeyID]; key != "" && key != shared[store.PropAccessKeyID] {
			// A session token and its expiration belong to one key.
			maps.DeleteFunc(props, func(name, _ string) bool { return strings.HasPrefix(name, store.PropSessionToken) })
		}
		maps.Copy(props, credential.Config)
		config[credential.Prefix] = props
	}

	// A table must not obtain the job's own identity by referring to a file outside all prefixes.
	if fallback := config[""]; fallback[store.PropAccessKeyID] == "" && fallback[store.PropGoogleToken] == "" {
		config[""] = config.For(metadataLocation)
	}
	return config
}

// safeWhenEchoed is the allowlist of config entries that apply even if a table property repeats them.
// None selects a server or an identity, and dropping them would let the table's owner cancel a
// requirement of the catalog, such as encryption, by repeating it.
func safeWhenEchoed(name, value string, vended bool) bool {
	switch name {
	case "s3.region", store.PropClientRegion, "s3.path-style-access", "s3.sse.key", "s3.write.storage-class":
		return value != ""
	case "s3.sse.type":
		return value != "" && !strings.EqualFold(value, "none")
	case propScanPlanning:
		return strings.EqualFold(value, serverPlanning)
	case store.PropRemoteSigning:
		return strings.EqualFold(value, "true") && !vended
	}
	return strings.HasPrefix(name, "s3.write.tags.")
}

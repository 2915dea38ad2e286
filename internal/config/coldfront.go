package config

import (
	"net/url"
	"strings"

	"compactor/internal/store"
)

// settings converts the server's settings to native settings, by key.
func (s ColdFrontServer) settings() map[string]setting {
	out := map[string]setting{}
	add := func(name, raw, source string) {
		if raw != "" {
			out[name] = setting{raw: raw, origin: Origin{Kind: FromServer, Name: source}}
		}
	}

	const row = "coldfront.storage_secret"
	uri, _ := s.catalogURIs()
	add(keyCatalogURI, uri, "coldfront.lakekeeper_endpoint")
	add(keyCatalogWarehouse, s.Warehouse, "coldfront.warehouse")
	if s.Azure != nil {
		add("storage.azure.connection_string", s.Azure.ConnectionString.Reveal(), row)
	}
	if s3 := s.S3; s3 != nil {
		add(keyS3Endpoint, s3.endpointURL(), row)
		add(keyS3Region, s3.Region, row)
		add(keyS3AccessKeyID, s3.KeyID, row)
		add(keyS3SecretKey, s3.Secret.Reveal(), row)

		// Without an endpoint the object store is AWS. ColdFront then lets the SDK choose the style,
		// because newer regions support only virtual-hosted addressing.
		if s3.endpointURL() != "" {
			add("storage.s3.url_style", s3.URLStyle, row)
		}
	}
	return out
}

// impliedSettings returns the values that apply to the server's tables unless they are configured, by key.
func (s ColdFrontServer) impliedSettings() map[string]setting {
	// Table properties override ColdFront's defaults, but not what the server implies.
	out := map[string]setting{
		"defaults.expire.older_than":             {raw: "168h", origin: Origin{Name: "from ColdFront"}},
		"defaults.compact.delete_file_threshold": {raw: "5", origin: Origin{Name: "from ColdFront"}},
	}
	imply := func(name, raw string) { out[name] = setting{raw: raw, origin: Origin{Kind: FromServer}} }
	imply(keyClaimMode, modeColdFront)
	imply("storage.override_delete_disabled", "true")

	if s.S3 == nil || s.S3.endpointURL() == "" {
		return out
	}
	endpoint := s.S3.endpointURL()
	imply("storage.s3.url_style", urlStylePath)
	if strings.HasPrefix(endpoint, "https://") && !store.IsAmazonEndpoint(endpoint) {
		imply("storage.s3.gcs_interop", "true")
	}
	return out
}

// catalogURIs returns the URL of the server's REST catalog. Lakekeeper serves it under /catalog, so that is appended
// to an endpoint without a path. ColdFront itself uses the endpoint as it is, which is then the fallback.
func (s ColdFrontServer) catalogURIs() (uri, fallback string) {
	trimmed := strings.TrimRight(strings.TrimSpace(s.LakekeeperEndpoint), "/")
	u, err := url.Parse(trimmed)
	if err != nil || u.Host == "" || u.Path != "" {
		return trimmed, ""
	}
	u.Path = "/catalog"
	return u.String(), trimmed
}

// endpointURL prefixes the host and port with the scheme that UseSSL selects, unless Endpoint is empty or already has a
// scheme.
func (s *ColdFrontS3) endpointURL() string {
	switch endpoint := strings.TrimSpace(s.Endpoint); {
	case endpoint == "", strings.HasPrefix(endpoint, "http://"), strings.HasPrefix(endpoint, "https://"):
		return endpoint
	case s.UseSSL:
		return "https://" + endpoint
	default:
		return "http://" + endpoint
	}
}

package config

import (
	"cmp"
	"encoding/base64"
	"maps"
	"slices"
	"strings"

	"compactor/internal/catalog/glue"
	"compactor/internal/catalog/registry"
	"compactor/internal/catalog/rest"
	"compactor/internal/store"
)

const pyLegacyOAuth2 = "legacyoauth2"

// withValue returns a setting with the same origin and another value.
func (s setting) withValue(raw string) setting { return setting{raw: raw, origin: s.origin} }

// inherit sets a native key from PyIceberg's configuration. compactor's own settings override it.
func (m *merger) inherit(name string, s setting) {
	if s.raw != "" {
		m.inherited[name] = s
		m.file.sections[sectionOf(name)] = true
	}
}

// adoptPyCatalog translates a catalog's values to native keys. The rest become catalog properties.
func (m *merger) adoptPyCatalog(c *pyCatalog) {
	kind := c.kind()
	declared, uri := c.take("type"), c.take("uri")
	m.inherited = map[string]setting{}
	m.inherit(keyCatalogType, declared.withValue(strings.ToLower(declared.raw)))
	m.inherit(keyCatalogName, c.name)
	m.inherit("catalog.warehouse", c.take("warehouse"))

	if !needsNoURI(kind) { // Glue's address is glue.endpoint.
		m.inherit(keyCatalogURI, uri)
	}
	if known, _ := registry.Lookup(kind); uri.raw == "" && (kind == "" || known.URI.Required != "") {
		advice := "add one"
		if !strings.Contains(c.name.raw, "_") { // A variable would define another catalog, with a hyphen.
			advice += ", or set PYICEBERG_CATALOG__" + strings.ToUpper(strings.ReplaceAll(c.name.raw, "-", "_")) + "__URI"
		}
		m.violations.add("catalog", c.name.origin, "%s has no uri: %s", c.name.raw, advice)
	}

	if kind == rest.Name {
		m.adoptPyAuth(c)
	}
	m.adoptPyAWS(c, kind)
	m.adoptPyAzure(c)

	m.inheritedProperties = setting{props: Properties{}, origin: c.name.origin}
	for _, name := range slices.Sorted(maps.Keys(c.values)) {
		value := c.values[name]
		switch advice := unsupportedPyProperty(name, value); {
		case value.raw == "" && !strings.HasPrefix(name, "header."):
		case advice != "":
			m.file.warnings.add(name, value.origin, "is not supported and is ignored; %s", advice)
		case !isPythonOnly(name):
			m.inheritedProperties.props[name] = value.raw
		}
	}
}

// adoptPyAuth translates the authentication settings of a REST catalog.
func (m *merger) adoptPyAuth(c *pyCatalog) {
	c.flattenLegacyOAuth2()
	credential, token := c.take("credential"), c.take("token")
	server := c.take("oauth2-server-uri")
	scope := c.take("scope")

	auth := c.take("auth.type")
	if auth.raw != "" && auth.raw != pyLegacyOAuth2 { // Other auth blocks replace the top-level settings.
		credential = setting{}
		token = setting{}
		scope = setting{}
	}
	switch auth.raw {
	case "", "noop", pyLegacyOAuth2:
	case "oauth2":
		id := c.take("auth.oauth2.client-id", "auth.oauth2.client_id")
		secret := c.take("auth.oauth2.client-secret", "auth.oauth2.client_secret")
		credential = secret.withValue(id.raw + ":" + secret.raw)
		server = c.take("auth.oauth2.token-url", "auth.oauth2.token_url")
		scope = c.take("auth.oauth2.scope")
	case "basic":
		pair := c.take("auth.basic.username").raw + ":" + c.take("auth.basic.password").raw
		c.values["header.authorization"] = auth.withValue("Basic " + base64.StdEncoding.EncodeToString([]byte(pair)))
	case "google":
		c.setDefault("rest.auth.type", auth)
		c.setDefault("gcp.auth.credentials-path", c.take("auth.google.credentials-path", "auth.google.credentials_path"))
		c.setDefault("gcp.auth.scopes", c.take("auth.google.scopes"))
	default:
		if !m.isSet("catalog.token") {
			m.violations.add("auth.type", auth.origin, "%s is not supported: set %s to a bearer token", auth.raw, envName("catalog.token"))
		}
	}

	m.inherit("catalog.ca_cert", c.take("ssl.cabundle"))
	if cert := c.take("ssl.client.cert"); cert.raw != "" && !m.isSet("catalog.client_cert") { // The key belongs to this certificate.
		m.inherit("catalog.client_cert", cert)
		m.inherit("catalog.client_key", c.take("ssl.client.key"))
	}
	m.inherit("catalog.scope", scope)
	if credential.raw != "" || m.isSet("catalog.credential") {
		m.inherit("catalog.oauth2_server_uri", server)
	}

	sigV4 := c.take("rest.sigv4-enabled")
	switch {
	case m.isSet("catalog.credential"), m.isSet("catalog.token"):
	case isPythonTrue(sigV4):
		if credential.raw != "" || token.raw != "" {
			m.file.warnings.add("rest.sigv4-enabled", sigV4.origin, "cannot be combined with OAuth2; credential and token are ignored")
		}
		c.setDefault("rest.signing-region", c.values["client.region"])
		m.inherit("catalog.sigv4", sigV4.withValue("true"))
		m.inherit("catalog.signing_name", c.take("rest.signing-name"))
		m.inherit("catalog.signing_region", c.take("rest.signing-region"))
	case credential.raw != "":
		m.inherit("catalog.credential", credential)
	default:
		m.inherit("catalog.token", token)
	}
}

// flattenLegacyOAuth2 moves the options of a legacyoauth2 block to their top-level equivalents.
func (c *pyCatalog) flattenLegacyOAuth2() {
	if c.values["auth.type"].raw != pyLegacyOAuth2 {
		return
	}
	for option, name := range map[string]string{
		"credential": "credential", "initial_token": "token", "auth_url": "oauth2-server-uri", "optional_oauth_params.scope": "scope",
		"optional_oauth_params.audience": "audience", "optional_oauth_params.resource": "resource",
	} {
		inFile := "auth." + pyLegacyOAuth2 + "." + option
		if value := c.take(strings.ReplaceAll(inFile, "_", "-"), inFile); value.raw != "" {
			c.values[name] = value
		}
	}
}

// isSet reports whether compactor's own settings supply the named key, or the file of that secret.
func (m *merger) isSet(name string) bool {
	return m.requested(name).raw != "" || m.requested(name+fileSuffix).raw != "" || m.file.settings[name+fileSuffix].raw != ""
}

// adoptPyAWS normalizes the S3 and Glue settings. They remain properties, so that they override AWS_
// variables and a REST catalog can override them, as in PyIceberg.
func (m *merger) adoptPyAWS(c *pyCatalog, kind string) {
	services := []string{"s3."}
	if kind == glue.Name {
		services = append(services, "glue.")
		c.setDefault("glue.region", c.values["client.region"])
	}
	for _, service := range services {
		if c.values[service+"access-key-id"].raw != "" {
			continue
		}
		for _, name := range []string{"access-key-id", "secret-access-key", "session-token"} {
			c.setDefault(service+name, c.values["client."+name])
		}
	}

	// The first profile applies to all services. One that differs remains and causes a warning.
	for _, name := range []string{"s3.profile-name", "client.profile-name", "glue.profile-name"} {
		if profile := m.inherited["storage.s3.profile"]; profile.raw == "" || profile.raw == c.values[name].raw {
			m.inherit("storage.s3.profile", c.take(name))
		}
	}

	if endpoint := c.values["s3.endpoint"]; endpoint.raw != "" && !strings.Contains(endpoint.raw, "://") {
		c.values["s3.endpoint"] = endpoint.withValue("https://" + endpoint.raw)
	}
	if endpoint := c.values["s3.endpoint"]; store.IsGoogleEndpoint(endpoint.raw) {
		c.setDefault("s3.compat-mode", endpoint.withValue("true"))
	}

	// PyIceberg ignores Java's property. It uses path-style access with an endpoint, as the store does.
	delete(c.values, "s3.path-style-access")
	if virtual := c.take("s3.force-virtual-addressing"); isPythonTrue(virtual) {
		c.values["s3.force-virtual-addressing"] = virtual.withValue("true")
	}

	if encryption := c.take("s3.server-side-encryption"); encryption.raw != "" {
		javaNames := map[string]string{"AES256": "s3", "aws:kms": "kms", "aws:kms:dsse": "dsse-kms"}
		c.setDefault("s3.sse.type", encryption.withValue(cmp.Or(javaNames[encryption.raw], encryption.raw)))
		c.setDefault("s3.sse.key", c.take("s3.sse-kms-key-id"))
	}
}

// adoptPyAzure translates Azure credentials. An account name alone is left out, because it would
// turn off credential vending.
func (m *merger) adoptPyAzure(c *pyCatalog) {
	m.inherit("storage.azure.connection_string", c.take("adls.connection-string"))
	m.inherit("storage.azure.account_key", c.take("adls.account-key"))
	m.inherit("storage.azure.sas_token", c.take("adls.sas-token"))
	if !m.file.sections["storage.azure"] {
		return
	}

	account := c.take("adls.account-name")
	m.inherit("storage.azure.account_name", account)

	scheme := cmp.Or(c.take("adls.blob-storage-scheme").raw, "https") + "://"
	endpoint := c.take("adls.blob-storage-authority")
	host := c.take("adls.account-host")
	switch {
	case strings.HasPrefix(endpoint.raw, "."): // A domain suffix.
		endpoint.raw = scheme + account.raw + endpoint.raw
	case endpoint.raw != "":
		endpoint.raw = scheme + endpoint.raw + "/" + account.raw
	case host.raw != "":
		endpoint = host.withValue(scheme + host.raw)
	}
	m.inherit("storage.azure.endpoint", endpoint)
}

// mergeInheritedProperties adds PyIceberg's properties to those that catalog.properties sets.
func (m *merger) mergeInheritedProperties() {
	inherited := m.inheritedProperties
	if len(inherited.props) == 0 {
		return
	}
	if len(m.cfg.Catalog.Properties) == 0 {
		m.cfg.origins["catalog.properties"] = inherited.origin
	}
	maps.Copy(inherited.props, m.cfg.Catalog.Properties)
	m.cfg.Catalog.Properties = inherited.props
}

// unsupportedPyProperty returns advice if the property selects an identity or a route that compactor
// cannot use.
func unsupportedPyProperty(name string, value setting) string {
	switch name {
	case "s3.anonymous", "adls.anon", "gcs.requester-pays":
		if isPythonTrue(value) {
			return "give compactor credentials with direct access to the storage"
		}
	case "s3.signer":
		return "set s3.remote-signing-enabled to true, unless the catalog does"
	case "py-catalog-impl":
		return "type and uri select the catalog"
	case "adls.account-host", "adls.blob-storage-authority":
		return "set storage.azure.endpoint"
	case "client.profile-name", "glue.profile-name":
		return "compactor uses the S3 profile for the catalog too"
	case "adls.client-secret", "adls.token", "adls.credential":
		return "set AZURE_TENANT_ID, AZURE_CLIENT_ID and AZURE_CLIENT_SECRET"
	}

	if strings.HasPrefix(name, "auth.") {
		return "compactor reads only the credentials, token URL and scopes of the block that auth.type names"
	}
	return ""
}

// isPythonOnly reports whether a property that was not translated has a meaning only in PyIceberg.
func isPythonOnly(name string) bool {
	hasPrefix := func(prefix string) bool { return strings.HasPrefix(name, prefix) }
	return slices.ContainsFunc([]string{"py-", "pyarrow.", "ssl.", "hf."}, hasPrefix) || slices.Contains([]string{
		"echo", "pool_pre_ping", "pool-pre-ping", "init_catalog_tables", "init-catalog-tables", "scan-planning-mode",
		"s3.retry-strategy-impl", "s3.connect-timeout", "s3.request-timeout",
	}, name)
}

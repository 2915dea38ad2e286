package config

import (
	"cmp"
	"fmt"
	"strings"
)

// ColdFrontServer holds the settings that ColdFront keeps in PostgreSQL.
// Unless --dsn or ColdFront's command line asks for them, a configured catalog takes precedence, so that a stray PGHOST
// never replaces it.
type ColdFrontServer struct {
	// Address names the server in messages.
	Address string
	// Installed is false if the database does not have ColdFront.
	Installed bool

	LakekeeperEndpoint, Warehouse string

	// At most one store is set. Both are nil if the catalog vends credentials.
	S3    *ColdFrontS3
	Azure *Azure
	// StoreErr is the reason why the store is unknown.
	StoreErr error
}

// ColdFrontS3 is an S3 store as ColdFront describes it.
type ColdFrontS3 struct {
	Endpoint, Region, URLStyle string // Endpoint is a host and port.
	UseSSL                     bool
	KeyID                      string
	Secret                     Secret
}

// ServerError is a failure to read ColdFront's settings. The configuration itself may be valid.
type ServerError struct{ Err error }

func (e *ServerError) Error() string { return e.Err.Error() }
func (e *ServerError) Unwrap() error { return e.Err }

// defaultDSN connects as psql does without arguments.
const defaultDSN = "postgresql://"

// requiresColdFront reports whether the command line selects a ColdFront server's catalog.
func (s Source) requiresColdFront() bool { return s.RequireColdFront || s.DSN != "" }

// configured returns a key's value from a flag, a COMPACTOR_ variable or the file, without reading
// secret files.
func (m *merger) configured(name string) string {
	return strings.TrimSpace(cmp.Or(m.requested(name).raw, m.file.settings[name].raw))
}

// coldFrontDSN returns the server whose ColdFront settings apply. It is empty if there is none.
func (m *merger) coldFrontDSN() setting {
	dsn := setting{raw: string(m.cfg.Claim.Postgres), origin: m.cfg.origins[keyClaimPostgres]}
	fromEnv, _ := m.postgresFromEnv()
	mode := cmp.Or(m.configured(keyClaimMode), modeAuto)
	hasRealm := cmp.Or(m.configured(keyClaimRealm), m.configured(keyCatalogWarehouse), m.configured(keyCatalogName)) != ""

	switch {
	case m.src.requiresColdFront():
		return firstSetting(dsn, fromEnv, setting{raw: defaultDSN, origin: Origin{Name: "as in psql"}})
	case m.catalogIdentified(), m.file.settings[keyCatalogURI].raw != "", needsNoURI(m.configured(keyCatalogType)), m.inherited != nil:
		return setting{}
	case m.src.CatalogOptional && mode == modeAuto && !hasRealm: // Only ColdFront's claim needs no realm.
		return dsn
	case !m.src.CatalogOptional && (mode == modeAuto || mode == modeColdFront):
		return firstSetting(dsn, fromEnv)
	}
	return setting{}
}

// firstSetting returns the first setting that has a value.
func firstSetting(settings ...setting) setting {
	for _, s := range settings {
		if s.raw != "" {
			return s
		}
	}
	return setting{}
}

// readColdFrontServer adds the server's catalog and store below the file's settings, if they apply.
// claim.postgres must have been merged.
func (m *merger) readColdFrontServer() error {
	if m.src.requiresColdFront() && m.file.hasCatalog() {
		m.violations.add("", Origin{}, "%s describes its own catalog, so it cannot be used with ColdFront's; to use that catalog, "+
			"run a command without --dsn, such as: compactor run --config %[1]s TABLE", m.cfg.Path)
	}
	dsn := m.coldFrontDSN()
	if dsn.raw == "" || m.src.ReadColdFront == nil {
		return nil
	}
	if len(m.violations) > 0 || checkDSN(DSN(dsn.raw)) != nil {
		if m.src.requiresColdFront() {
			m.cfg.unparsed = append(m.cfg.unparsed, sectionOf(keyCatalogURI))
		}
		return nil
	}

	server, err := m.src.ReadColdFront(DSN(dsn.raw))
	switch {
	case err != nil && !m.src.requiresColdFront():
		return &ServerError{fmt.Errorf("no catalog is configured, and the search for ColdFront's catalog failed: %w", err)}
	case err != nil:
		return &ServerError{err}
	case !server.Installed && m.src.requiresColdFront():
		m.violations.add("", dsn.origin, "the ColdFront extension is not installed at %s; connect to the database that has it, "+
			"or run a command with a configured catalog and set %s", server.Address, envName(keyClaimPostgres))
		m.cfg.unparsed = append(m.cfg.unparsed, sectionOf(keyCatalogURI))
		return nil
	case !server.Installed:
		return nil
	case server.StoreErr != nil && !m.src.CatalogOptional && !m.hasStoreCredentials():
		return &ServerError{server.StoreErr}
	}

	m.cfg.Discovery.fromColdFront = true
	m.cfg.Discovery.isColdFrontCommand = m.src.RequireColdFront
	_, m.cfg.Discovery.fallbackURI = server.catalogURIs()
	m.cfg.Discovery.Sources = append(m.cfg.Discovery.Sources, "ColdFront's settings at "+server.Address)

	// Reject a lock that ColdFront's writers do not take. A file may be meant for other tables, so only a flag or a
	// variable can disable the claim.
	mode := firstSetting(m.requested(keyClaimMode), m.file.settings[keyClaimMode])
	switch raw := strings.TrimSpace(mode.raw); {
	case raw == "", raw == modeAuto, raw == modeColdFront:
	case raw == modeNone && mode.origin.Kind != FromFile:
	default:
		m.violations.add(keyClaimMode, mode.origin, "is %s, which would not exclude ColdFront's writers; remove it, or pass --claim-mode coldfront", raw)
	}

	m.set(m.known[keyClaimPostgres], dsn)
	m.adoptColdFrontServer(server)
	return nil
}

// adoptColdFrontServer fills the keys that the file does not set.
func (m *merger) adoptColdFrontServer(server ColdFrontServer) {
	// Credentials are used as a set, and only one object store can be configured.
	ownCredentials := m.hasStoreCredentials()
	otherStore := m.configuresSection("storage.azure") || m.configuresSection("storage.gcs")
	for name, s := range server.settings() {
		_, inFile := m.file.settings[name]
		replaced := (isStoreCredential(name) && ownCredentials) || (strings.HasPrefix(name, "storage.") && otherStore)
		if !inFile && !replaced {
			m.file.settings[name] = s
		}
	}
	m.implied = server.impliedSettings()

	for _, required := range [][2]string{{keyCatalogURI, "coldfront.lakekeeper_endpoint"}, {keyCatalogWarehouse, "coldfront.warehouse"}} {
		if m.configured(required[0]) == "" && !m.src.CatalogOptional {
			m.violations.add(required[1], Origin{}, "is not set at %s; set it in postgresql.conf", server.Address)
			m.cfg.unparsed = append(m.cfg.unparsed, required[0])
		}
	}
}

func isStoreCredential(name string) bool {
	return isAWSCredential(name) || name == "storage.azure.connection_string"
}

// hasStoreCredentials reports whether the operator has chosen credentials for an object store.
func (m *merger) hasStoreCredentials() bool {
	return m.configured(keyS3AccessKeyID) != "" || m.configured(keyS3Profile) != "" ||
		m.configuresSection("storage.azure") || m.configuresSection("storage.gcs")
}

// configuresSection reports whether a flag, a COMPACTOR_ variable or the file sets a key of the section.
func (m *merger) configuresSection(section string) bool {
	for name := range m.known {
		if sectionOf(name) == section && m.configured(name) != "" {
			return true
		}
	}
	return false
}

// MayUseColdFront reports whether claim.postgres is a ColdFront server, or may turn out to be one.
func (c *Config) MayUseColdFront() bool {
	return c.Claim.Postgres != "" && (c.Discovery.fromColdFront || c.Claim.Mode == modeColdFront || c.Claim.Mode == modeAuto)
}

// IsColdFrontCommand reports whether the configuration is for the command line of ColdFront's compactor. It is false
// for compactor's own commands, even if they read a ColdFront server's settings.
func (c *Config) IsColdFrontCommand() bool { return c.Discovery.isColdFrontCommand }

// FallbackCatalogURI returns the address to try if the server at catalog.uri has no catalog there, or "". Only a URI
// that was derived from ColdFront's settings can have one.
func (c *Config) FallbackCatalogURI() string {
	if c.origins[keyCatalogURI].Kind != FromServer {
		return ""
	}
	return c.Discovery.fallbackURI
}

// EnabledByEntry reports whether a tables entry sets "disabled" to false for a table. That overrides ColdFront's
// read-only adoption.
func (c *Config) EnabledByEntry(table string) bool {
	disabled, origin := c.disabledBy(table, nil)
	return !disabled && origin.Kind != FromDefault
}

package config

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	"compactor/internal/catalog/sql"
	"compactor/internal/textfile"
)

// Source holds the inputs of Load.
type Source struct {
	// Path is the configuration file. If it is empty, Load searches for one.
	Path string
	// WorkDir is the working directory. Empty disables the search for compactor.yaml and for
	// PyIceberg's configuration.
	WorkDir string
	// Env looks up a variable, like os.LookupEnv. Nil means an empty environment.
	// A variable that is set but empty supplies no value.
	Env func(string) (string, bool)
	// Environ lists the environment as names or NAME=value pairs. An unknown COMPACTOR_ variable in it is an error if
	// it starts with COMPACTOR_DEFAULTS_. If it resembles a key or flag, it produces a warning; see also Config.Ignored.
	Environ []string
	// CommandFlags maps each flag of the command, such as "--dry-run", to its values on the command line. The slice is
	// empty, but not nil, for a flag that is not set.
	CommandFlags map[string][]string
	// Flags are the values given on the command line, by key ("claim.mode",
	// "defaults.compact.target_file_size"). Secrets are not allowed.
	Flags map[string]string
	// FlagNames maps keys to flag names, without leading dashes, for messages. The default name is
	// derived from the key, such as "claim-mode".
	FlagNames map[string]string
	// CatalogOptional allows a configuration without a catalog. See Config.HasCatalog.
	CatalogOptional bool
	// Validators check values that other packages parse. They are indexed by policy key ("compact.where").
	Validators map[string]func(string) error
	// ReadFile reads the configuration file and the files with secrets; nil means textfile.Read.
	ReadFile func(string) ([]byte, error)
	// ReadDir lists the directories that are searched for compactor.yaml; nil means os.ReadDir.
	ReadDir func(string) ([]os.DirEntry, error)

	// DSN is the value of --dsn. It sets claim.postgres and selects ColdFront's catalog. It may contain a
	// password, as it may for ColdFront's programs.
	DSN string
	// RequireColdFront is set by ColdFront's command line, which takes the catalog from ColdFront even without a DSN.
	RequireColdFront bool
	// ReadColdFront reads a server's ColdFront settings. Nil means that no server is read.
	ReadColdFront func(DSN) (ColdFrontServer, error)
}

// Load reads, merges and validates a configuration. It uses the network only through
// Source.ReadColdFront.
//
// If the configuration is invalid, the error is a Violations and the returned Config is suitable only
// for printing. If the file cannot be read, the Config is nil. So it is after a *ServerError.
func Load(src Source) (*Config, error) {
	if src.Env == nil {
		src.Env = func(string) (string, bool) { return "", false }
	}
	if src.ReadFile == nil {
		src.ReadFile = textfile.Read
	}
	if src.ReadDir == nil {
		src.ReadDir = os.ReadDir
	}
	src.Flags = maps.Clone(src.Flags)

	m := &merger{src: src, known: newSchema(allKeys()), explicit: map[string]*layer{}}
	m.cfg = &Config{origins: map[string]Origin{}, secretFiles: map[string]string{}, catalogOptional: src.CatalogOptional, validators: src.Validators}
	if err := m.readFiles(); err != nil {
		return nil, fmt.Errorf("read configuration: %w", err)
	}
	for _, v := range m.violations {
		m.cfg.unparsed = append(m.cfg.unparsed, v.Key)
	}

	m.checkFlags()
	m.merge([]*key{m.known[keyClaimPostgres]})
	if err := m.readColdFrontServer(); err != nil {
		return nil, err
	}
	m.merge(slices.DeleteFunc(allKeys(), func(k *key) bool { return k.name == keyClaimPostgres }))
	m.mergeTables()
	m.cfg.deriveCatalog()
	m.deriveDefaults()
	m.resolveClaimMode()
	m.checkVariables()
	m.collectWarnings()
	m.mergeInheritedProperties()
	return m.cfg, append(m.violations, m.cfg.validate()...).orNil()
}

// merger combines flags, environment variables and the file into a Config.
type merger struct {
	src        Source
	file       *file
	known      schema
	cfg        *Config
	violations Violations
	// explicit holds the highest-precedence value of each key that was set.
	explicit map[string]*layer
	// implied holds the values that a ColdFront server implies, by key. Explicit settings override them.
	implied map[string]setting
	// inherited holds the values from PyIceberg's configuration, by key. It is nil if that is not in use.
	inherited           map[string]setting
	inheritedProperties setting
	// ignoredClaimPath is a discovered file that configures a claim but describes another catalog.
	ignoredClaimPath string
}

// merge assigns each key the value of the highest layer that has one.
func (m *merger) merge(keys []*key) {
	for _, k := range keys {
		if first := m.topLayer(k); first != nil {
			m.explicit[k.name] = first
			m.file.sections[sectionOf(k.name)] = true
		}
	}

	useAWSEnv := m.useAWSEnvCredentials()
	for _, k := range keys { // Skip storage sections that are not configured.
		if m.file.sections[sectionOf(k.name)] || new(Config).hasSection(k) {
			m.set(k, m.effectiveSetting(k, useAWSEnv))
		}
	}
}

// layer is a value from one source. If isPath is set, it is the path of a file that holds the value.
type layer struct {
	setting
	isPath bool
}

// topLayer returns the key's value from a flag, the environment or the file, in that order, or nil.
func (m *merger) topLayer(k *key) (first *layer) {
	for _, find := range []func(string) (setting, bool){
		m.flag,
		func(name string) (setting, bool) { return m.env(envName(name)) },
		func(name string) (setting, bool) { s, ok := m.file.settings[name]; return s, ok },
	} {
		found := layer{}
		s, given := find(k.name)
		if k.hasFileVariant() {
			found.setting, found.isPath = find(k.name + fileSuffix)
		}

		if given && found.isPath {
			m.violations.add(k.name, s.origin, "cannot be combined with %s", k.name+fileSuffix)
		} else if given {
			found.setting = s
		}
		if first == nil && (given || found.isPath) {
			first = &found
		}
	}
	return first
}

func (m *merger) flag(name string) (setting, bool) {
	if name == keyClaimPostgres && m.src.DSN != "" {
		return setting{raw: m.src.DSN, origin: Origin{Kind: FromFlag, Name: "dsn"}}, true
	}
	raw := m.src.Flags[name]
	flagName := cmp.Or(m.src.FlagNames[name], strings.NewReplacer(".", "-", "_", "-").Replace(strings.TrimPrefix(name, "defaults.")))
	return setting{raw: raw, origin: Origin{Kind: FromFlag, Name: flagName}}, raw != ""
}

func (m *merger) env(name string) (setting, bool) {
	raw, ok := m.src.Env(name)
	return setting{raw: raw, origin: Origin{Kind: FromEnvironment, Name: name}}, ok && raw != ""
}

// effectiveSetting returns the effective setting of a key, falling back to its default.
func (m *merger) effectiveSetting(k *key, useAWSEnv bool) setting {
	given := m.explicit[k.name]
	std, hasStd := m.standardEnv(k, useAWSEnv)
	switch {
	case useAWSEnv && isAWSCredential(k.name):
		return std
	case given != nil && (!hasStd || overridesStandardEnv(given)):
		return m.readLayer(k, *given)
	case m.inherited[k.name].raw != "":
		return m.inherited[k.name]
	case hasStd:
		return std
	}

	if s, ok := m.implied[k.name]; ok {
		return s
	}
	return setting{raw: k.def}
}

// readLayer returns the layer's value, reading it from a file if necessary.
func (m *merger) readLayer(k *key, l layer) setting {
	if !l.isPath {
		return l.setting
	}
	m.cfg.secretFiles[k.name] = l.raw

	raw, err := m.src.ReadFile(l.raw)
	if err != nil {
		m.violations.add(k.name+fileSuffix, l.origin, "%v", err)
		return setting{origin: l.origin}
	}
	l.raw = strings.TrimSpace(string(raw))
	if l.raw == "" {
		m.violations.add(k.name+fileSuffix, l.origin, "the file is empty")
	}
	return l.setting
}

// set assigns a value and records its origin.
func (m *merger) set(k *key, s setting) {
	ptr := k.field(m.cfg)
	if s.props != nil {
		m.cfg.Catalog.Properties = s.props
	} else if s.raw != "" {
		raw := s.raw
		if _, secret := ptr.(*Secret); !secret {
			raw = strings.TrimSpace(raw)
		}
		if err := parseInto(ptr, raw); err != nil {
			m.violations.add(keyAsWritten(k.name, s.origin), s.origin, "%v", err)
			_ = parseInto(ptr, k.def) // A test checks that all defaults are valid.
		}
	}
	m.cfg.origins[k.name] = s.origin
}

// keyAsWritten returns the name of a key as the user wrote it.
func keyAsWritten(name string, o Origin) string {
	if o.Kind == FromFile && o.Name != "" {
		return o.Name
	}
	return name
}

// checkFlags reports flags for keys that are unknown or secret.
func (m *merger) checkFlags() {
	for _, name := range slices.Sorted(maps.Keys(m.src.Flags)) {
		s, _ := m.flag(name)
		k, known := m.known[name]
		switch {
		case !known:
			m.violations.add(name, s.origin, "unknown key%s", didYouMean("", name, slices.Collect(maps.Keys(m.known))))
		case k.name != name: // A _file key holds only a path.
		case k.isSecret() || k.hasPassword(s.raw):
			m.violations.add(name, s.origin, "a secret cannot be passed as a flag, which other users of the machine can read: set %s or %s",
				envName(name), name+fileSuffix)
			delete(m.src.Flags, name)
		}
	}
}

// deriveDefaults fills in the defaults that depend on other settings.
func (m *merger) deriveDefaults() {
	c := m.cfg
	c.Defaults.Compact.reconcileLayoutOverrides(c.origins, "defaults.")

	if c.Claim.Realm != "" {
		return
	}
	c.Claim.Realm = warehouseRealm(c.Catalog.Warehouse)
	c.origins[keyClaimRealm] = Origin{Name: "from catalog.warehouse"}
	// A name found in the database is not used: commands that never open the catalog need the same realm.
	isLocalAlias := m.inherited != nil && c.Catalog.Type != sql.Name
	if c.Claim.Realm == "" && c.origins[keyCatalogName].Kind != FromDefault && !isLocalAlias {
		c.Claim.Realm = c.Catalog.Name
		c.origins[keyClaimRealm] = Origin{Name: "from catalog.name"}
	}
}

// collectWarnings records settings that are valid but probably unintended.
func (m *merger) collectWarnings() {
	c, warnings := m.cfg, m.file.warnings
	const properties = "catalog.properties"
	for _, name := range slices.Sorted(maps.Keys(c.Catalog.Properties)) {
		if o := c.origins[properties]; o.Kind == FromFile && isSecretProperty(name) {
			warnings.add(joinKey(properties, name), o, "looks like a secret; keep the file private or set the properties in %s", envName(properties))
		}
		if strings.HasPrefix(name, "spark.sql.catalog.") {
			warnings.add(joinKey(properties, name), c.origins[properties], "has no effect; remove the prefix spark.sql.catalog.NAME.")
		}
	}

	warnIf := func(condition bool, name, raw string) {
		if condition {
			warnings.add(name, c.origins[name], "%s", raw)
		}
	}
	hasCredential := c.Catalog.Credential != "" || c.Catalog.Properties["credential"] != ""
	warnIf(c.Catalog.OAuth2ServerURI != "" && !hasCredential, "catalog.oauth2_server_uri", "has no effect without catalog.credential")
	uriIsInNativeFile := c.origins[keyCatalogURI].Kind == FromFile && m.inherited == nil
	warnIf(uriIsInNativeFile && uriPassword.MatchString(string(c.Catalog.URI)), keyCatalogURI,
		"contains a password; keep the file private, or use PGPASSWORD or "+envName(keyCatalogURI))
	hasClaimBackend := c.Claim.Postgres != "" || c.Claim.Dir != ""
	warnIf(c.Claim.Mode == modeNone && hasClaimBackend, keyClaimMode, "locking is disabled, so concurrent commits may conflict")

	for _, r := range warnings {
		c.Warnings = append(c.Warnings, r.String())
	}
	c.Warnings = append(c.Warnings, c.Ignored()...)
}

package config

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/dustin/go-humanize/english"

	"compactor/internal/catalog"
	"compactor/internal/catalog/registry"
	"compactor/internal/catalog/sql"
)

// Discovery describes the configuration that Load found without being given its path.
// A discovered catalog is used as a whole or not at all, so that its credentials never go to another server. An ambiguous
// choice is an error. The working directory is trusted, as it is by make.
type Discovery struct {
	// Sources describes the files and variables in use. It is empty if nothing was discovered.
	Sources []string
	// PyIcebergCatalog is the name of the selected PyIceberg catalog, if any.
	PyIcebergCatalog string
	// AcceptsAnyName is set if PyIceberg's only catalog is a SQL catalog named default. Such an entry
	// stands for a database, in which --catalog selects a catalog.
	AcceptsAnyName bool

	searched         []string // Paths that were tried.
	skippedPyIceberg bool     // A file was given without --catalog.
	fromColdFront    bool     // The catalog is that of a ColdFront server.

	isColdFrontCommand bool   // see Config.IsColdFrontCommand
	fallbackURI        string // see Config.FallbackCatalogURI
}

// String returns the sources as a phrase.
func (d Discovery) String() string { return strings.Join(d.Sources, " and ") }

// Summary says which configuration is in use.
func (c *Config) Summary() string {
	if c.Discovery.PyIcebergCatalog != "" || c.Discovery.fromColdFront {
		return c.Discovery.String()
	}
	return cmp.Or(c.Path, "environment and flags")
}

// missingCatalogAdvice returns the end of the error for a configuration without a catalog.
func (c *Config) missingCatalogAdvice() string {
	switch {
	case len(c.Discovery.searched) > 0:
		return "\nFound no catalog in:\n  " + strings.Join(c.Discovery.searched, "\n  ") +
			"\n  PYICEBERG_CATALOG__* variables\nDescribe the catalog in one of these, use -c FILE, or pass --catalog-uri URI. For ColdFront, pass --dsn DSN."
	case c.Discovery.skippedPyIceberg:
		return "; to take the catalog from PyIceberg's configuration, add --catalog NAME"
	case c.Path == "":
		return "; no configuration file was given: use -c FILE"
	}
	return ""
}

// otherSchemesAdvice returns the end of the error for a URI that implies no catalog type.
func (c *Config) otherSchemesAdvice() string {
	if c.Path != "" || c.origins[keyCatalogType].Kind != FromDefault || registry.InferType(string(c.Catalog.URI)) != "" {
		return ""
	}

	var examples []string
	for _, kind := range registry.Types() {
		examples = append(examples, kind.URI.Examples...)
	}
	return "; for other catalog types, use " + english.WordSeries(examples, "or")
}

// readFiles reads the given or discovered file and, if that has no catalog, PyIceberg's configuration.
func (m *merger) readFiles() error {
	canDiscover := m.src.WorkDir != ""
	m.useFile("", nil)
	if m.src.Path != "" {
		raw, err := m.src.ReadFile(m.src.Path)
		if err != nil {
			return fmt.Errorf("%w; check the path given to --config", err)
		}
		m.useFile(m.src.Path, raw)
	} else if canDiscover {
		if err := m.discoverNative(); err != nil {
			return err
		}
	}

	// A scheduled job that names its file must not fall back to a catalog in the user's home directory.
	name, selectsCatalog := m.flag(keyCatalogName)
	fileIsFinal := m.src.Path != "" && !selectsCatalog
	m.cfg.Discovery.skippedPyIceberg = canDiscover && fileIsFinal && !m.file.hasCatalog()
	if m.src.requiresColdFront() {
		if selectsCatalog {
			m.violations.add(keyCatalogName, name.origin, "cannot be combined with ColdFront's catalog")
		}
		return nil
	}
	if !canDiscover || fileIsFinal || m.file.hasCatalog() {
		return nil
	}
	if len(m.violations) > 0 { // PyIceberg may have the catalog, so it is not known to be missing.
		m.cfg.unparsed = append(m.cfg.unparsed, keyCatalogURI)
		return nil
	}
	return m.discoverPyIceberg()
}

func (m *merger) useFile(path string, raw []byte) {
	m.file, m.violations = parseFile(path, raw)
	m.cfg.Path = path
}

func (f *file) hasCatalog() bool {
	return f.settings[keyCatalogURI].raw != "" || needsNoURI(f.settings[keyCatalogType].raw)
}

// discoverNative reads the first compactor.yaml or .yml in the working and user configuration directories.
func (m *merger) discoverNative() error {
	dirs := []string{m.src.WorkDir}
	if xdg, _ := m.env("XDG_CONFIG_HOME"); filepath.IsAbs(xdg.raw) {
		dirs = append(dirs, filepath.Join(xdg.raw, "compactor"))
	} else if home, ok := m.env("HOME"); ok {
		dirs = append(dirs, filepath.Join(home.raw, ".config", "compactor"))
	}

	path, raw, err := m.readFirst([]string{"compactor.yaml", "compactor.yml"}, dirs...)
	if err != nil {
		return err
	}
	m.checkUnreadFiles(dirs, path, raw)
	if len(dirs) > 1 {
		m.checkUserFiles(dirs[1], path, raw)
	}
	if path == "" {
		return nil
	}
	m.useFile(path, raw)

	// The file's credentials, claim and retention policy were all written for its own catalog.
	if request, differs := m.requestsOtherCatalog(); differs {
		// The request may be another address of the same catalog, whose writers rely on the claim.
		if m.file.configuresClaim() {
			m.ignoredClaimPath = path
		}
		m.useFile("", nil)
		reason := Violation{Origin: request, Message: fmt.Sprintf(
			"ignoring %s, which describes another catalog; if both are the same catalog, pass the file with -c; if not, pass -c %s", path, os.DevNull)}
		if !m.setAside(path, raw, reason) {
			m.file.warnings = append(m.file.warnings, reason)
		}
		return nil
	}
	m.cfg.Discovery.Sources = []string{path}
	return nil
}

// readFirst returns the first nonempty file with one of the names in dirs. The path is empty if there is
// none. An unreadable file is an error, because the next one may describe another catalog.
func (m *merger) readFirst(names []string, dirs ...string) (found string, contents []byte, _ error) {
	for _, dir := range dirs {
		for _, name := range names {
			path := filepath.Join(dir, name)
			if dir == "" || slices.Contains(m.cfg.Discovery.searched, path) {
				continue
			}
			m.cfg.Discovery.searched = append(m.cfg.Discovery.searched, path)

			raw, err := m.src.ReadFile(path)
			switch {
			case errors.Is(err, fs.ErrNotExist), errors.Is(err, syscall.ENOTDIR), errors.Is(err, syscall.EISDIR):
			case errors.Is(err, fs.ErrPermission) && (m.catalogIdentified() || m.src.requiresColdFront()):
				m.file.warnings.add("", Origin{}, "ignoring a configuration path: %v", err)
			case err != nil:
				return "", nil, fmt.Errorf("%w; make the file readable, or use -c FILE", err)
			case len(raw) > 0 && found != "":
				return "", nil, fmt.Errorf("both %s and %s exist; remove one, or use -c FILE", found, path)
			case len(raw) > 0:
				found, contents = path, raw
			}
		}
		if found != "" {
			return found, contents, nil
		}
	}
	return "", nil, nil
}

// requested returns a key's value from a flag or a COMPACTOR_ variable.
func (m *merger) requested(name string) setting {
	s, ok := m.flag(name)
	if !ok {
		s, _ = m.env(envName(name))
	}
	return s
}

// catalogIdentified reports whether flags and COMPACTOR_ variables alone identify a catalog.
func (m *merger) catalogIdentified() bool {
	return m.requested(keyCatalogURI).raw != "" || needsNoURI(m.requested(keyCatalogType).raw)
}

// requestsOtherCatalog reports whether a flag or variable selects another catalog than the file's,
// and returns its origin.
func (m *merger) requestsOtherCatalog() (Origin, bool) {
	if !m.file.hasCatalog() {
		return Origin{}, false
	}
	if m.src.requiresColdFront() {
		return Origin{}, true
	}
	ownURI := m.file.settings[keyCatalogURI].raw
	ownName := m.file.settings[keyCatalogName].raw
	ownType := cmp.Or(m.file.settings[keyCatalogType].raw, registry.InferType(ownURI))
	if kind := m.requested(keyCatalogType); needsNoURI(kind.raw) && ownType != kind.raw {
		return kind.origin, true // The file's URI must not receive requests with AWS credentials.
	}
	if uri := m.requested(keyCatalogURI); uri.raw != "" {
		return uri.origin, !m.sameURI(uri.raw, ownURI)
	}

	name := m.requested(keyCatalogName)
	selectsWithinDatabase := ownName == "" && ownType == sql.Name
	return name.origin, name.raw != "" && !selectsWithinDatabase && !strings.EqualFold(name.raw, cmp.Or(ownName, catalog.DefaultName))
}

func (m *merger) sameURI(a, b string) bool {
	return registry.CanonicalURI(a, m.src.WorkDir) == registry.CanonicalURI(b, m.src.WorkDir)
}

// needsNoURI reports whether the name of a catalog type is enough to identify a catalog, as for Glue.
func needsNoURI(catalogType string) bool {
	kind, found := registry.Lookup(catalogType)
	return found && kind.URI.Required == ""
}

// deriveCatalog fills in the defaults that depend on the catalog's URI.
func (c *Config) deriveCatalog() {
	inferred := registry.InferType(string(c.Catalog.URI))
	if c.origins[keyCatalogType].Kind == FromDefault && inferred != "" && inferred != c.Catalog.Type {
		c.Catalog.Type = inferred
		c.origins[keyCatalogType] = Origin{Name: "from catalog.uri"}
	}
	if c.Catalog.Type == sql.Name && c.origins[keyCatalogName].Kind == FromDefault {
		c.Catalog.Name = ""
		c.origins[keyCatalogName] = Origin{Name: "the only catalog in the database"}
	}
}

// IsLocalHost reports whether host is a loopback address or a Unix socket directory.
func IsLocalHost(host string) bool {
	ip := net.ParseIP(host)
	return host == "localhost" || strings.HasPrefix(host, "/") || (ip != nil && ip.IsLoopback())
}

// ChildEnv returns the variables that make another process select the same PyIceberg catalog. They
// contain no secrets, because Spark logs its workers' command.
func (d Discovery) ChildEnv() []string {
	if name := d.PyIcebergCatalog; name != "" {
		return []string{"PYICEBERG_DEFAULT_CATALOG=" + name}
	}
	return nil
}

package config

import (
	"cmp"
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"compactor/internal/catalog"
	"compactor/internal/catalog/registry"
	"compactor/internal/catalog/rest"
)

// ValidateClaim checks the settings needed to acquire a claim: the backend and, if the mode uses
// one, the realm. Commands that acquire no claim, such as dry runs, skip this check.
func (c *Config) ValidateClaim() error {
	v := c.checkClaimBackend()
	c.rejectIf(&v, c.LacksRealm(), keyClaimRealm,
		"is required when catalog.warehouse is not set: choose a lock key prefix that all writers use")
	return v.orNil()
}

// LacksRealm reports whether the claim mode needs a realm, but none is set or can be derived.
func (c *Config) LacksRealm() bool {
	return c.Claim.Realm == "" && c.Claim.Mode != modeColdFront && c.Claim.Mode != modeNone
}

// ValidateClaimBackend is like ValidateClaim but does not require a realm. It is for commands that
// take no table name.
func (c *Config) ValidateClaimBackend() error { return c.checkClaimBackend().orNil() }

// checkClaimBackend checks that the database, or the lock directory in file mode, is configured.
func (c *Config) checkClaimBackend() Violations {
	var v Violations
	mode := c.Claim.Mode
	c.rejectIf(&v, mode == modeFile && c.Claim.Dir == "", keyClaimDir, "is required in claim mode file: choose a directory that all writers of the table use")
	if mode == modeAuto && c.Claim.Dir != "" && c.Claim.Postgres == "" {
		c.addViolation(&v, keyClaimDir, "requires --claim-mode file (claim.mode); to lock in PostgreSQL instead, set %s", envName(keyClaimPostgres))
		return v
	}
	c.rejectIf(&v, mode == modeAuto && c.Claim.Dir != "" && c.Claim.Postgres != "", keyClaimDir,
		"conflicts with the PostgreSQL connection settings: set claim.mode to the mode that the other writers use")
	if mode != modeFile && mode != modeNone && c.Claim.Postgres == "" {
		reason := "in claim mode " + mode
		if c.claimSetting != "" {
			reason += " because " + c.claimSetting
		}
		v.add(keyClaimPostgres, Origin{}, "is required %s; set it, %s or PGHOST (to run without PostgreSQL, set claim.mode to file or none)",
			reason, envName(keyClaimPostgres))
	}
	return v
}

// validate checks all values and their combinations, except for the checks in ValidateClaim.
func (c *Config) validate() Violations {
	var v Violations
	for _, k := range allKeys() {
		if !c.hasSection(k) {
			continue
		}
		if err := c.check(k, c); err != nil {
			c.addViolation(&v, k.name, "%v", err)
		}
	}

	c.checkCatalog(&v)
	c.checkStorage(&v)
	c.checkTables(&v)
	return v
}

// check validates a key's value, using the validator from Source if there is one.
func (c *Config) check(k *key, root any) error {
	if validator := c.validators[strings.TrimPrefix(k.name, "defaults.")]; validator != nil {
		k.validate = validator
	}
	return k.check(k.field(root))
}

// addViolation records a violation with the key's origin.
func (c *Config) addViolation(v *Violations, name, format string, args ...any) {
	o := c.origins[name]
	v.add(keyAsWritten(name, o), o, format, args...)
}

// rejectIf records a violation if invalid is true.
func (c *Config) rejectIf(v *Violations, invalid bool, name, message string) {
	if invalid {
		c.addViolation(v, name, "%s", message)
	}
}

func (c *Config) checkCatalog(v *Violations) {
	cat := &c.Catalog
	if c.catalogOptional && !c.HasCatalog() {
		return
	}

	address := string(cat.URI)
	kind, _ := registry.Lookup(cat.Type) // An unknown type has been reported, and has no rules.
	if kind.URI.Required != "" {
		c.require(v, "catalog.uri", address, kind.URI.Required)
	}
	if kind.Validate != nil {
		for _, invalid := range kind.Validate(catalog.Settings{URI: address, Warehouse: cat.Warehouse, Properties: cat.Properties}) {
			c.addViolation(v, invalid.Key, "%s", invalid.Problem)
		}
	}
	if address != "" && kind.URI.IsHTTP {
		if err := checkURL(address); err != nil {
			c.addViolation(v, "catalog.uri", "%v%s", err, c.otherSchemesAdvice())
		}
	}

	c.rejectIf(v, cat.Properties["rest.tls.skip-verify"] == "true", "catalog.properties", "rest.tls.skip-verify is not supported: set catalog.ca_cert to the server's CA certificate")
	c.rejectIf(v, cat.ClientKey != "" && cat.ClientCert == "", "catalog.client_key", "requires catalog.client_cert")
	c.rejectIf(v, cat.ClientCert != "" && cat.Type != rest.Name, "catalog.client_cert", "requires catalog.type rest; a "+cat.Type+" catalog does not use it")

	hasAuth := cat.Credential != "" || cat.Token != ""
	c.rejectIf(v, cat.Credential != "" && cat.Token != "", "catalog.token", "cannot be combined with catalog.credential")
	c.rejectIf(v, cat.SigV4 && hasAuth, "catalog.sigv4", "cannot be combined with a token or a credential")
	c.rejectIf(v, cat.SigV4 && cat.Type != rest.Name, "catalog.sigv4", "requires catalog.type rest; a "+cat.Type+" catalog does not use it")
}

// require records a violation if value is empty, unless the key may be in a part of the file that
// could not be parsed.
func (c *Config) require(v *Violations, name, value, description string) {
	enclosingKeys := []string{"", name, sectionOf(name)}
	if value == "" && !slices.ContainsFunc(c.unparsed, func(key string) bool { return slices.Contains(enclosingKeys, key) }) {
		message := "is required: " + description + " (or set " + envName(name) + ")"
		if name == keyCatalogURI {
			message += c.missingCatalogAdvice()
		}
		v.add(name, Origin{}, "%s", message)
	}
}

func (c *Config) checkStorage(v *Violations) {
	s := &c.Storage
	stores := 0
	for _, section := range reflect.ValueOf(*s).Fields() {
		if section.Kind() == reflect.Pointer && !section.IsNil() {
			stores++
		}
	}
	if stores > 1 {
		v.add("storage", Origin{}, "contains more than one of s3, azure and gcs; configure only one object store")
	}

	if s.S3 != nil {
		id := s.S3.AccessKeyID != ""
		secret := s.S3.SecretAccessKey != ""
		token := s.S3.SessionToken != ""
		advice := envName(keyS3SecretKey) + " or AWS_SECRET_ACCESS_KEY"
		c.rejectIf(v, id && !secret, keyS3AccessKeyID, "requires a secret access key: set "+advice)
		c.rejectIf(v, !id && secret, keyS3SecretKey, "requires an access key ID")
		c.rejectIf(v, !id && !secret && token, keyS3SessionToken, "requires an access key ID and a secret access key")
	}

	if a := s.Azure; a != nil && a.ConnectionString != "" {
		hasField := func(name string) bool {
			return regexp.MustCompile(`(?:^|;)\s*` + name + `\s*=\s*[^;\s]`).MatchString(a.ConnectionString.Reveal())
		}
		c.rejectIf(v, !hasField("AccountName") || !hasField("AccountKey"), "storage.azure.connection_string", "must contain AccountName and AccountKey")
	} else if a != nil {
		c.require(v, "storage.azure.account_name", a.AccountName, "the storage account, unless there is a connection string")
	}
}

func (c *Config) checkTables(v *Violations) {
	checkPolicy(v, "defaults.", c.Defaults, c.origins)
	for i, t := range c.Tables {
		label := fmt.Sprintf("tables[%d]", i)
		if t.Match == "" {
			v.add(label, t.Origin, "needs a match key: a table name or a glob such as sales.*")
		} else if err := CheckGlob(t.Match); err != nil {
			v.add(label+".match", t.Set[keyMatch], "%v", err)
		}

		for _, k := range entryPolicyKeys() {
			o, set := t.Set[k.name]
			if !set {
				continue
			}
			if err := c.check(k, &c.Tables[i]); err != nil {
				v.add(label+"."+k.name, o, "%v", err)
			}
		}
		c.checkMerged(v, label, t)
	}
}

// checkMerged validates a table entry merged with the defaults, if the entry sets a size or the layout.
func (c *Config) checkMerged(v *Violations, label string, t TablePolicy) {
	isSet := func(name string) bool { _, has := t.Set[name]; return has }
	if !slices.ContainsFunc([]string{keyTargetFileSize, keyMinFileSize, keyMaxFileSize, keyMaxGroupSize, keyStrategy, keySortOrder, keyClusterBy}, isSet) {
		return
	}

	merged := c.Defaults
	origins := map[string]Origin{}
	for _, k := range policyKeys() {
		origins[k.name] = c.origins["defaults."+k.name]
	}
	applyTablePolicy(&merged, origins, t)
	checkPolicy(v, label+".", merged, origins)
}

func checkPolicy(v *Violations, prefix string, p Policy, origins map[string]Origin) {
	origin := func(name string) Origin { return cmp.Or(origins[prefix+name], origins[name]) }
	rejectIf := func(invalid bool, name, format string, args ...any) {
		if invalid {
			v.add(prefix+name, origin(name), format, args...)
		}
	}

	c := p.Compact
	target := c.TargetFileSize
	resolved := prefix == ""
	if resolved || origin(keyTargetFileSize).Kind != FromDefault { // Otherwise a table property may still set the target.
		const reason = ": a rewritten file would be a candidate again"
		rejectIf(c.MinFileSize > target, keyMinFileSize, "%s is more than the target of %s"+reason, c.MinFileSize, target)
		rejectIf(c.MaxFileSize != 0 && c.MaxFileSize < target, keyMaxFileSize, "%s is less than the target of %s"+reason, c.MaxFileSize, target)
		rejectIf(c.MaxFileGroupSize < target, keyMaxGroupSize, "%s is less than the target of %s", c.MaxFileGroupSize, target)
	}

	rejectIf(resolved && c.ActivePartitionThreshold > 0 && c.MinPartitionIdle == 0, keyActivePartition, "%d is an exception to min_partition_idle, which is not set", c.ActivePartitionThreshold)
	rejectIf(c.SortOrder != "" && c.ClusterBy != "", keyClusterBy, "%q cannot be combined with sort_order %q", c.ClusterBy, c.SortOrder)
	rejectIf(c.Strategy == "binpack" && c.SortOrder+c.ClusterBy != "", keyStrategy, "binpack cannot be combined with sort_order or cluster_by")
	rejectIf(c.Strategy == "sort" && c.ClusterBy != "", keyStrategy, "sort cannot be combined with cluster_by")
	rejectIf(slices.Contains([]string{"zorder", "hilbert"}, c.Strategy) && c.ClusterBy == "", keyStrategy, "%s needs columns: cluster_by in the file, or compact --cluster-by", c.Strategy)
}

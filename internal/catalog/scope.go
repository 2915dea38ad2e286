package catalog

import (
	"slices"
	"strings"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/store"
	"compactor/internal/store/tablepath"
)

// ownDirs returns the directories in which a table may delete files without the operator's permission
// (docs/adr/0011-table-metadata-is-untrusted.md).
//
// A table's owner can set its location and write paths to anything. The location counts only if the catalog points to
// a file in its metadata directory, because someone had to write there. Vended credentials confine a table themselves.
func (c *Catalog) ownDirs(tbl *table.Table, config store.Config) []string {
	dirs := slices.DeleteFunc(append(tablepath.WritePaths(tbl.Properties()), tbl.Location()), func(dir string) bool {
		return c.IsMetastore() || !c.isVended(dir, config.For(dir))
	})
	return append(dirs, AnchoredLocation(tbl)...)
}

// AnchoredLocation returns the location of tbl if the catalog points to a file in its metadata directory, and otherwise
// nothing.
func AnchoredLocation(tbl *table.Table) []string {
	anchor, isStandard := strings.CutSuffix(tablepath.ParseDir(tablepath.Parent(tbl.MetadataLocation())).String(), "/metadata")
	if isStandard && tablepath.ParseDir(anchor) == tablepath.ParseDir(tbl.Location()) && !store.IsAmbiguous(tbl.MetadataLocation()) {
		return []string{tbl.Location()}
	}
	return nil
}

// isVended reports whether requests for dir use a temporary token of the catalog. Remote signing takes precedence
// over a token and confines nothing: Lakekeeper signs a request for any table that the job may use.
func (c *Catalog) isVended(dir string, props map[string]string) bool {
	isFromCatalog := func(name string) bool { return props[name] != "" && props[name] != c.settings.Properties[name] }
	scheme, authority, _ := strings.Cut(tablepath.Parse(dir).Store, "://")
	switch own := c.store.Options(); scheme {
	case "s3":
		return own.S3.AccessKeyID == "" && isFromCatalog(store.PropSessionToken) && !store.IsTrue(props[store.PropRemoteSigning])
	case "gs":
		return own.GCS.CredentialsFile == "" && isFromCatalog(store.PropGoogleToken)
	case "abfs":
		_, account, _ := strings.Cut(authority, "@")
		_, hostAndPath, _ := strings.Cut(dir, "@")
		host, _, _ := strings.Cut(hostAndPath, "/")
		return !own.Azure.HasCredentials() && (isFromCatalog(store.PropAzureToken+host) || isFromCatalog(store.PropAzureToken+account))
	}
	return false
}

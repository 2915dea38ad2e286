package store

import (
	"errors"
	"fmt"
	"io/fs"
	"regexp"
	"strings"
)

// errLocalFile is deliberately not fs.ErrNotExist: callers must not conclude that the file is missing.
var errLocalFile = &storageError{kind: fs.ErrPermission, err: errors.New(
	"a table whose metadata is not on this machine must not refer to local files; check the table's location, properties and manifests")}

// IsLocal reports whether location is a file URI or a bare path.
func IsLocal(location string) bool {
	scheme := schemeOf(location)
	return scheme == schemeFile || scheme == schemeBare
}

// WithoutLocalFiles returns a view of f that fails every operation on a local path with fs.ErrPermission.
func (f *FS) WithoutLocalFiles() *FS {
	confined := *f
	confined.denyLocal = true
	return &confined
}

// WithCacheScope returns a view of f that shares cached manifests only with views of the same scope.
// Otherwise one table could refer to a manifest that was fetched with another table's credentials.
func (f *FS) WithCacheScope(scope string) *FS {
	scoped := *f
	scoped.mux = &backendMux{store: f.mux.store, props: f.mux.props, vended: f.mux.vended, scope: scope, backends: map[string]Backend{}}
	return &scoped
}

// azureStorageHost matches the storage hosts of Azure's public and national clouds and of OneLake,
// including DNS zone and private link names.
var azureStorageHost = regexp.MustCompile(`(?i)^([a-z0-9-]+\.)+(dfs|blob)\.` +
	`(core\.(windows\.net|chinacloudapi\.cn|usgovcloudapi\.net)|storage\.azure\.net|fabric\.microsoft\.com)(:443)?$`)

// checkHost returns an error if the credentials in o must not be sent to the location's host. Unlike
// S3 and GCS locations, an Azure location contains a host name, which the table's owner chooses.
func (p azureAuthority) checkHost(o AzureOptions) error {
	switch {
	case o.Endpoint != "" || o.ConnectionString != "":
		return nil // The location's host is not contacted.
	case !azureStorageHost.MatchString(p.host):
		return fmt.Errorf("%w: %q is not an Azure Storage host; set storage.azure.endpoint if you trust it", fs.ErrPermission, p.host)
	case o.SASToken != "" && o.AccountName != "" && !strings.EqualFold(o.AccountName, p.account):
		return fmt.Errorf("%w: the location is in Azure account %q, but the SAS token is for %q; check storage.azure.account_name",
			fs.ErrPermission, p.account, o.AccountName)
	}
	return nil
}

package doctor

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"

	"compactor/internal/outcome"
	"compactor/internal/store"
	"compactor/internal/store/backends"
	"compactor/internal/store/tableio"
	"compactor/internal/textfmt"
)

// checkStorage checks read and list access, and with --probe also writes, deletes and the trash.
func (d *doctor) checkStorage(untimed context.Context) {
	ctx, cancel := d.withTimeout(untimed)
	defer cancel()

	if d.store == nil { // Without a catalog, open the object store from the configuration.
		o := d.setup.CatalogOptions().Storage
		o.S3.MaxAttempts = storeAttempts
		o.RetryThrottled = false
		opened, err := backends.New(o)
		if err != nil {
			d.fail(componentStore, "settings", outcome.Mark(outcome.ErrUsage, err), "fix the storage section of the configuration")
			return
		}
		defer func() { _ = opened.Close() }() // A close error does not affect the checks.
		d.store = opened
	}
	if s3 := d.cfg.Storage.S3; s3 != nil {
		d.warnIfUnencrypted(componentStore, "storage.s3.endpoint", string(s3.Endpoint))
	}

	location, files := d.resolveLocation(ctx)
	if location == "" {
		d.add(componentStore, "access", Skipped, "nothing to read: no table was loaded and the warehouse is not a URI", "specify a TABLE, or a location with --probe")
		return
	}

	if d.table != nil {
		d.checkMetadata(files)
	}
	d.checkListing(ctx, files, location, "")
	if d.opts.Probe != "" {
		d.probePermissions(untimed, files.WithContext(untimed)) // Each stage has its own timeout.
	}
	if skew, known := d.store.Server().ClockOffset(); known {
		d.checkClock(componentStore, skew)
	}
}

// resolveLocation returns a location to check, or "", and a file system to access it. It prefers
// the table's location and credentials.
func (d *doctor) resolveLocation(ctx context.Context) (string, *store.FS) {
	if d.table != nil {
		files, err := tableio.Open(ctx, d.table)
		if err == nil {
			return d.table.Location(), files.WithoutScope() // The probe deletes only its own objects.
		}
		d.fail(componentStore, "access", errors.Join(err, fmt.Errorf("cannot access %s", d.table.Location())), "check the storage settings and the credentials that the catalog vends")
	}
	files := d.store.FS(ctx, d.cfg.Catalog.Properties.Reveal())
	for _, candidate := range []string{d.opts.Probe, d.cfg.Catalog.Warehouse} {
		if strings.Contains(candidate, "://") {
			return candidate, files
		}
	}
	return "", files
}

// accessRemedy returns grant only if err is a denial.
func accessRemedy(err error, grant string) string {
	if errors.Is(err, fs.ErrPermission) {
		return grant
	}
	return "check the storage settings, the object store's log and any proxy in front of the store"
}

// readAction returns the IAM action that permits reading the object at path.
func readAction(path string) string {
	if store.IsInTableBucket(path) {
		return "s3tables:GetTableData"
	}
	return "s3:GetObject"
}

// writeAction returns the IAM action that permits writing the object at path.
func writeAction(path string) string {
	if store.IsInTableBucket(path) {
		return "s3tables:PutTableData"
	}
	return "s3:PutObject"
}

// whyNoDeletes returns why nothing may be deleted below location, or "" if deletes are allowed.
func (d *doctor) whyNoDeletes(files *store.FS, location string) string {
	switch {
	case store.IsInTableBucket(location):
		return "S3 Tables removes unreferenced files itself"
	case files.DeletesDisabled() && !d.cfg.Storage.OverrideDeleteDisabled:
		return "the catalog sends s3.delete-enabled=false"
	default:
		return ""
	}
}

// checkMetadata reads the table's metadata file, as expiration and orphan removal do.
func (d *doctor) checkMetadata(files *store.FS) {
	location := d.table.MetadataLocation()
	raw, err := files.ReadFile(location)
	message := fmt.Sprintf("%s read, %d bytes", location, len(raw))
	if name := d.store.Server().Name(); name != "" {
		message += " (" + name + ")"
	}
	if end := files.CredentialsExpiration(); !end.IsZero() {
		message += ", using vended credentials valid until " + textfmt.Time(end)
	}
	if !d.record("read", err, message, accessRemedy(err, "allow reading below the table's location ("+readAction(location)+")")) {
		return
	}

	// A table bucket needs no deletes, and would reject them after an override.
	if reason := d.whyNoDeletes(files, location); reason != "" && !store.IsInTableBucket(location) {
		d.add(componentStore, "deletes", Warning, reason+": files of expired snapshots are kept, and orphan removal is skipped",
			"set storage.override_delete_disabled to let compactor delete them")
	}
}

// checkListing checks that prefix can be listed, which orphan removal requires. If object is not
// empty, the listing must contain it.
func (d *doctor) checkListing(ctx context.Context, files *store.FS, prefix, object string) {
	name := "list"
	message := prefix + " listed"
	if object != "" {
		name = "listed"
		message = "the test object appears in the listing"
	}

	if store.IsInTableBucket(prefix) {
		d.add(componentStore, name, Skipped, "S3 Tables supports no listing, and removes unreferenced files itself", "")
		return
	}

	found := object == ""
	for o, err := range files.List(ctx, prefix) {
		if errors.Is(err, store.ErrListUnsupported) {
			d.add(componentStore, name, Warning, "the object store does not list "+prefix+": every step works except orphans", "leave unreferenced files to the store's own maintenance")
			return
		}
		if errors.Is(err, store.ErrListNotSigned) {
			d.add(componentStore, name, Warning, "the catalog does not sign list requests for "+prefix+": every step works except orphans", store.ListNotSignedAdvice)
			return
		}
		if err != nil {
			d.fail(componentStore, name, err, accessRemedy(err, "allow listing the bucket (s3:ListBucket); orphans needs it"))
			return
		}
		found = found || o.Path == object
		if found {
			break
		}
	}

	if !found {
		d.add(componentStore, name, Error, "the test object is missing from the listing", "use an object store with strongly consistent listings; orphan removal depends on them")
		return
	}
	d.add(componentStore, name, OK, message, "")
}

// record adds a passed check of the object store with message if err is nil, and a failed check otherwise. It reports
// whether the check passed.
func (d *doctor) record(name string, err error, message, remedy string) bool {
	if err != nil {
		d.fail(componentStore, name, err, remedy)
		return false
	}
	d.add(componentStore, name, OK, message, "")
	return true
}

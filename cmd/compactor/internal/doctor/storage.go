package doctor

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"time"

	"github.com/google/uuid"

	"compactor/internal/outcome"
	"compactor/internal/store"
	"compactor/internal/store/backends"
	"compactor/internal/store/tableio"
)

// checkStorage checks read and list access, and with --probe also write and delete access.
func (d *doctor) checkStorage(ctx context.Context) {
	ctx, cancel := d.withTimeout(ctx)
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
		d.probePermissions(ctx, files)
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
			return d.table.Location(), files.WithoutScope() // The probe deletes only its own object.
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

// checkMetadata reads the table's metadata file, as expiration and orphan removal do.
func (d *doctor) checkMetadata(files *store.FS) {
	location := d.table.MetadataLocation()
	raw, err := files.ReadFile(location)
	message := fmt.Sprintf("%s read, %d bytes", location, len(raw))
	if name := d.store.Server().Name(); name != "" {
		message += " (" + name + ")"
	}
	if end := files.CredentialsExpiration(); !end.IsZero() {
		message += ", using vended credentials valid until " + end.UTC().Format(time.RFC3339)
	}
	if !d.record(componentStore, "read", err, message, accessRemedy(err, "allow reading below the table's location (s3:GetObject)")) {
		return
	}

	if files.DeletesDisabled() && !d.cfg.Storage.OverrideDeleteDisabled {
		d.add(componentStore, "deletes", Warning, "the catalog sends s3.delete-enabled=false: files of expired snapshots are kept, and orphan removal is skipped",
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

// probePermissions writes, reads, lists and deletes a test object. The object's name is not hidden,
// so orphan removal eventually deletes it if doctor crashes.
func (d *doctor) probePermissions(ctx context.Context, files *store.FS) {
	prefix := d.opts.Probe
	if prefix == ProbeTable {
		if d.table == nil {
			d.add(componentStore, "write", Skipped, "the table could not be loaded", "")
			return
		}
		prefix = d.table.Location() + "/data" // Table buckets accept writes only under data and metadata.
	}

	path := strings.TrimRight(prefix, "/") + "/compactor-probe-" + uuid.NewString()
	if !strings.HasPrefix(prefix, "file:") {
		// A separate prefix keeps the listing short, but would leave a local directory behind.
		prefix = path
		path += "/object"
	}

	content := []byte("Test object written by compactor doctor. It is safe to delete.\n")
	if err := files.WriteFile(path, content); !d.record(componentStore, "write", err, path+" written", accessRemedy(err, "allow writing (s3:PutObject)")) {
		if ctx.Err() != nil {
			d.cleanUpProbe(ctx, files, path)
		}
		return
	}

	switch got, err := files.ReadFile(path); {
	case err != nil:
		d.fail(componentStore, "read back", err, accessRemedy(err, "allow reading (s3:GetObject)"))
	case !bytes.Equal(got, content):
		d.add(componentStore, "read back", Error, fmt.Sprintf("%s differs from what was written", path), "do not use this object store until you have found the cause")
	default:
		d.add(componentStore, "read back", OK, "the content matches", "")
	}

	d.checkListing(ctx, files, prefix, path)

	message := "server-side copy is supported"
	if err := files.CanCopy(path, path+"-copy"); err != nil {
		message = "server-side copy is unavailable: " + err.Error()
	}
	d.add(componentStore, "copy", OK, message, "")

	cleanupCtx, cancel := d.withTimeout(context.WithoutCancel(ctx)) // Clean up even after a timeout or a signal.
	defer cancel()
	_, err := files.DeleteFiles(cleanupCtx, []string{path})
	if err != nil {
		d.fail(componentStore, "delete", err, accessRemedy(err, "allow deleting (s3:DeleteObject)"))
		d.add(componentStore, "cleanup", Warning, path+" could not be deleted", "delete it by hand")
		return
	}
	if _, err := files.Stat(path); !errors.Is(err, fs.ErrNotExist) {
		d.add(componentStore, "delete", Error, fmt.Sprintf("%s still exists after a successful delete request (%v)", path, err), "check the bucket's retention policy and the object store version")
		return
	}
	d.add(componentStore, "delete", OK, path+" deleted", "")
}

// cleanUpProbe deletes the test object after a canceled write, which the object store may still
// have applied.
func (d *doctor) cleanUpProbe(ctx context.Context, files *store.FS, path string) {
	cleanupCtx, cancel := d.withTimeout(context.WithoutCancel(ctx))
	defer cancel()
	message := path + " may have been written; a delete request was sent"
	if _, err := files.DeleteFiles(cleanupCtx, []string{path}); err != nil {
		message = path + " may have been written and could not be deleted: " + err.Error()
	}
	d.add(componentStore, "cleanup", Warning, message, "delete the object manually if it exists")
}

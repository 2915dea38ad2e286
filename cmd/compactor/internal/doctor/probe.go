package doctor

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"github.com/google/uuid"

	"compactor/internal/store"
	"compactor/internal/store/local"
	"compactor/internal/trash"
)

const probeContent = "Test object written by compactor doctor. It is safe to delete.\n"

// probe holds the test objects of --probe. It changes only what is below dir and below its own trash. Both have a
// name that is unique to the probe.
//
// The objects below dir are not hidden, so orphan removal eventually deletes them if doctor crashes.
type probe struct {
	*doctor

	files    *store.FS
	location string // of the table, or the URI that stands in for it
	dir      string
	trash    *trash.Trash

	written     []string // the objects below dir that may exist
	isVersioned bool     // an object had a version ID
	usedTrash   bool
}

// probePermissions takes test objects through everything that a run does with a table's files, and removes them. Where
// deletes are forbidden, it writes a single object, which stays.
func (d *doctor) probePermissions(ctx context.Context, files *store.FS) {
	if d.opts.Probe == ProbeTable && d.table == nil {
		d.add(componentStore, "write", Skipped, "the table could not be loaded", "")
		return
	}

	name := store.ProbePrefix + uuid.NewString()
	p := &probe{doctor: d, files: files, location: strings.TrimRight(d.opts.Probe, "/")}
	p.dir = p.location + "/" + name
	p.trash = trash.At(files, p.location).Scratch(name)
	if d.opts.Probe == ProbeTable {
		p.location = strings.TrimRight(d.table.Location(), "/")
		p.dir = p.location + "/data/" + name // Table buckets accept writes only under data and metadata.
		p.trash = trash.New(files.WithScope(p.location), d.table).Scratch(name)
	}

	path := p.dir + "/object"
	if reason := d.whyNoDeletes(files, p.location); reason != "" {
		if p.checkWrite(ctx, path) {
			p.add(componentStore, "delete", Skipped, path+" stays, because "+reason, "")
			p.add(componentStore, "undo", OK, "no files are deleted here, because "+reason, "")
		}
		return
	}

	// If the first object cannot be deleted, more objects would only be left behind too.
	defer p.cleanUp(ctx, local.OutermostMissing(p.dir), local.OutermostMissing(p.trash.Dir()))
	if p.checkWrite(ctx, path) && p.checkDelete(ctx, path) {
		p.checkTrash(ctx)
	}
}

// checkWrite writes, reads and lists the object at path. It reports whether the object was written.
func (p *probe) checkWrite(ctx context.Context, path string) bool {
	ctx, cancel := p.withTimeout(ctx)
	defer cancel()
	files := p.files.WithContext(ctx)

	if err := p.write(files, path); !p.record("write", err, path+" written", accessRemedy(err, "allow writing ("+writeAction(path)+")")) {
		if ctx.Err() != nil {
			p.add(componentStore, "cleanup", Warning, path+" may still be written after doctor has ended", "delete the object manually if it exists")
		}
		return false
	}
	if o, err := files.Describe(path); err == nil {
		p.isVersioned = o.VersionID != ""
	}

	switch got, err := files.ReadFile(path); {
	case err != nil:
		p.fail(componentStore, "read back", err, accessRemedy(err, "allow reading ("+readAction(path)+")"))
	case !bytes.Equal(got, []byte(probeContent)):
		p.add(componentStore, "read back", Error, path+" differs from what was written", "do not use this object store until you have found the cause")
	default:
		p.add(componentStore, "read back", OK, "the content matches", "")
	}
	p.checkListing(ctx, files, p.dir, path)
	return true
}

// checkDelete deletes the object at path, and reports whether it is gone.
func (p *probe) checkDelete(ctx context.Context, path string) bool {
	ctx, cancel := p.withTimeout(ctx)
	defer cancel()
	files := p.files.WithContext(ctx)

	err := files.Remove(path)
	if err == nil {
		err = confirmGone(files, path)
	}
	if errors.Is(err, errNotDeleted) {
		p.add(componentStore, "delete", Error, err.Error(), "check the bucket's retention policy and the object store version")
		return false
	}
	if !p.record("delete", err, path+" deleted", accessRemedy(err, "allow deleting (s3:DeleteObject)")) {
		return false
	}
	p.written = nil
	return true
}

// write writes a test object. Unless the store has rejected it, the object may exist even after an error.
func (p *probe) write(files *store.FS, path string) error {
	err := files.WriteFile(path, []byte(probeContent))
	if !store.IsDenied(err) && !store.IsMisconfigured(err) && !store.IsUnsigned(err) && !store.CannotConnect(err) {
		p.written = append(p.written, path)
	}
	return err
}

var errNotDeleted = errors.New("still exists after a successful delete request")

// confirmGone returns an error if the object at path exists.
func confirmGone(files *store.FS, path string) error {
	_, err := files.Stat(path)
	if err == nil {
		return fmt.Errorf("%s %w", path, errNotDeleted)
	}
	if errors.Is(err, fs.ErrNotExist) || store.IsDenied(err) { // The object was readable while it existed.
		return nil
	}
	return err
}

// cleanUp deletes all that the probe has written, even after a timeout or a signal, and reports what remains.
// newDirs did not exist before the probe, and are removed if they are empty.
func (p *probe) cleanUp(ctx context.Context, newDirs ...string) {
	ctx, cancel := store.CleanupContext(ctx)
	defer cancel()
	files := p.files.WithContext(ctx)

	var trashed []string
	if p.usedTrash {
		for o, err := range files.List(ctx, p.trash.Dir()) {
			if err == nil {
				trashed = append(trashed, o.Path)
			} else if !store.CannotList(err) { // Nothing is moved to a trash that cannot be listed.
				p.add(componentStore, "cleanup", Warning, "test objects may remain: "+err.Error(), "delete "+p.trash.Dir()+" by hand")
			}
		}
	}
	paths := slices.Concat(p.written, trashed)
	for _, failure := range files.TryDelete(ctx, paths) {
		p.add(componentStore, "cleanup", Warning, failure.Path+" could not be deleted", "delete it by hand if it exists")
	}

	for _, dir := range newDirs {
		files.RemoveEmptyDirs(dir)
	}
	if p.isVersioned || p.usedTrash || len(paths) > 0 {
		p.deleteVersions(files)
	}
}

// deleteVersions removes the versions and delete markers of the test objects. compactor needs no permission for that
// otherwise, so a failure is no finding.
func (p *probe) deleteVersions(files *store.FS) {
	err := errors.Join(files.DeleteProbeVersions(p.dir), files.DeleteProbeVersions(p.trash.Dir()))
	if err != nil && p.isVersioned {
		p.add(componentStore, "cleanup", OK, fmt.Sprintf("the bucket keeps old versions of the test objects in %s and %s until a lifecycle rule removes them; "+
			"doctor removes them if it has s3:ListBucketVersions and s3:DeleteObjectVersion", p.dir, p.trash.Dir()), "")
	}
}

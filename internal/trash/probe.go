package trash

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"syscall"

	"compactor/internal/outcome"
	"compactor/internal/store"
)

// ErrUnavailable means that the trash cannot be used, and that retrying will not help: the store or the credentials do
// not allow listing it, they allow writing the table's files but not the trash, or the store is full.
var ErrUnavailable = errors.New("no trash is possible")

// ErrWritesDenied means that the store denies all writes to the table, as a bucket policy does if it requires a header.
// The operator can fix that, so it is no reason to delete files without the trash.
var ErrWritesDenied = errors.New("files are kept, because the store denies writes to the table and its trash")

// Probe tests whether the trash can be used. It lists the trash and, unless readOnly is true, writes and deletes an
// empty file there. It tests the listing because restoring and purging need it, and the delete because every run would
// otherwise copy the same files again. Once all of this has succeeded, later calls send no request.
//
// The error may wrap ErrUnavailable, or both ErrWritesDenied and outcome.ErrSkipped.
func (t *Trash) Probe(ctx context.Context, readOnly bool) error {
	storage := t.storage.WithContext(ctx)
	probe := t.probePath()
	if err := storage.CheckScope(probe); err != nil || t.isProbed {
		return err
	}

	_, err := storage.ListDirs(t.Dir())
	if store.CannotList(err) && !store.IsMisconfigured(err) {
		return fmt.Errorf("%w: %w", ErrUnavailable, err)
	}
	if err != nil || readOnly {
		return err
	}

	switch err = storage.WriteFile(probe, nil); {
	case errors.Is(err, syscall.ENOTDIR), store.IsFull(err):
		return fmt.Errorf("%w: %w", ErrUnavailable, err)
	case store.IsDenied(err):
		err = t.explainDenial(ctx, probe, err)
	case err == nil:
		t.probeVersions(ctx, probe)
		err = storage.Remove(probe)
	}

	// A retention rule protects the probe, but permits the new objects that the trash needs. The probe has a fixed name,
	// so only one is left behind.
	t.isRetaining = errors.Is(err, store.ErrRetained)
	t.isProbed = err == nil || t.isRetaining
	if t.isProbed {
		return nil
	}
	t.discard(ctx, []string{probe})
	return err
}

// LacksRoom reports whether the store rejects a file of size bytes for lack of space. It writes and deletes such a file
// in the trash.
func (t *Trash) LacksRoom(ctx context.Context, size int64) bool {
	probe := t.probePath()
	if t.storage.CheckScope(probe) != nil {
		return false
	}

	// The contents are random, because a store may compress them.
	contents := make([]byte, size)
	rand.Read(contents)
	defer t.discard(ctx, []string{probe})
	return store.IsFull(t.storage.WithContext(ctx).WriteFile(probe, contents))
}

func (t *Trash) probePath() string { return t.Dir() + "/probe" }

// explainDenial finds out why the store has denied writing the probe. The error wraps store.ErrRetained if an earlier
// probe cannot be replaced, ErrUnavailable if only the trash is closed to this job, and ErrWritesDenied if the table's
// metadata directory is closed too.
func (t *Trash) explainDenial(ctx context.Context, probe string, denial error) error {
	storage := t.storage.WithContext(ctx)
	exists, err := storage.Exists(probe)
	switch {
	case exists: // Not every store has an error code for its retention rules.
		return fmt.Errorf("%w: %w", store.ErrRetained, denial)
	case err != nil && !store.IsDenied(err):
		return err
	}

	// The suffix lets orphan removal delete the file after a crash.
	control := t.metadataDir + "/compactor-probe-" + rand.Text() + ".avro"
	if t.metadataDir != "" && storage.CheckScope(control) == nil {
		if err := storage.WriteFile(control, nil); err == nil {
			t.discard(ctx, []string{control})
			return fmt.Errorf("%w: %w", ErrUnavailable, denial)
		}
	}
	return outcome.Mark(outcome.ErrSkipped,
		fmt.Errorf("%w: %w; to delete files at once instead, turn off the trash", ErrWritesDenied, denial))
}

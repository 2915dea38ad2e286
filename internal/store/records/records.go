// Package records stores the small files in which compactor notes its own intent, under _compactor/ in a
// table's location. Most other tools ignore that directory because it is hidden.
//
// Anyone who can write to the table can forge a record, and some catalogs let nobody write one. A record may
// therefore say where to look or when, but never that a file is dead, and every step must work without it.
// Records have fixed names, so they need no listing. Of concurrent writes, the last one wins.
package records

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"syscall"
	"time"

	"compactor/internal/limits"
	"compactor/internal/store"
)

// Name identifies a record of a table.
type Name string

// The records of a table.
const (
	// Cleanup lists the expirations whose files are not all deleted yet.
	Cleanup Name = "cleanup.json"
	// Hint tells a scheduled run what earlier runs have already examined.
	Hint Name = "hint.json"
	// Imported maps the files that a repair has restored from this table's trash for another table to that table's name.
	Imported Name = "imported.json"
	// Repair lists the IDs of the unreadable snapshots that a repair is about to expire.
	Repair Name = "repair.json"
	// TrashHold is empty. Its modification time is when a purge last found a table that needs files of the trash.
	TrashHold Name = "trash-hold"
)

// ErrInvalid means that a record cannot be decoded. A record that is past a limit is not invalid, and its error wraps
// limits.ErrExceeded instead.
var ErrInvalid = errors.New("invalid record")

// Dir returns compactor's directory in a table's location.
func Dir(location string) string { return strings.TrimRight(location, "/") + "/_compactor" }

// Record is one record of one table, which need not exist.
type Record struct {
	files *store.FS
	path  string
}

// Open returns a record of the table at location. It sends no request.
func Open(files *store.FS, location string, name Name) Record {
	return Record{files: files, path: Dir(location) + "/" + string(name)}
}

// Path returns the location of the record.
func (r Record) Path() string { return r.path }

// Read decodes the record into value. It leaves value unchanged if the record is missing or the job may not read it.
func (r Record) Read(ctx context.Context, value any) error {
	_, err := r.ReadDated(ctx, value)
	return err
}

// ReadDated is like Read, and also returns the result of ModTime without another request.
func (r Record) ReadDated(ctx context.Context, value any) (time.Time, error) {
	data, modTime, err := r.files.WithContext(store.WithReadLimit(ctx, limits.Record().Max)).ReadDated(r.path)
	if errors.Is(err, store.ErrReadLimit) {
		err = &limits.Error{Limit: limits.Record()} // More memory would not help.
	} else if err == nil {
		err = limits.CheckJSON(data, limits.Record(), nil)
	}

	switch {
	case store.MayBeAbsent(err) || store.IsUnsigned(err) || errors.Is(err, syscall.ENOTDIR):
		return modTime, nil
	case err == nil:
		err = json.Unmarshal(data, value)
	case errors.Is(err, limits.ErrExceeded):
		return modTime, fmt.Errorf("the record %s %w; compactor writes no such record, so remove it", r.path, err)
	case !errors.Is(err, fs.ErrInvalid):
		return modTime, fmt.Errorf("read record: %w", err)
	}
	if err != nil {
		return modTime, fmt.Errorf("%w %s: %w", ErrInvalid, r.path, err)
	}
	return modTime, nil
}

// Write replaces the record with value, atomically.
func (r Record) Write(ctx context.Context, value any) error {
	data, err := json.Marshal(value)
	if err != nil {
		return fmt.Errorf("encode %s: %w", r.path, err)
	}
	if err := limits.CheckJSON(data, limits.Record(), nil); err != nil {
		return fmt.Errorf("write %s: the record %w", r.path, err)
	}
	return r.write(ctx, data)
}

// Touch replaces the record with an empty file.
func (r Record) Touch(ctx context.Context) error { return r.write(ctx, nil) }

func (r Record) write(ctx context.Context, data []byte) error {
	if err := r.files.CheckScope(r.path); err != nil {
		return err
	}
	// An idle table has records too, and they hold no rows, so their encryption is not worth a request.
	return r.files.WithContext(ctx).WithoutLookups().WriteFile(r.path, data)
}

// ModTime returns when the record was written, by the object store's clock.
func (r Record) ModTime(ctx context.Context) (time.Time, error) {
	object, err := r.files.WithContext(ctx).Describe(r.path)
	return object.ModTime, err
}

// Remove deletes the record if it exists.
func (r Record) Remove(ctx context.Context) error {
	return r.files.WithContext(ctx).Remove(r.path)
}

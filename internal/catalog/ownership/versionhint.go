package ownership

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"

	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/outcome"
	"compactor/internal/store"
	"compactor/internal/store/tablepath"
)

// VersionHintFile names the current version of a table that is used without a catalog.
const VersionHintFile = "version-hint.text"

// versionHints holds the contents of version hints, by directory.
type versionHints map[string]string

// readVersionHints reads the version hint in each directory that has one.
func readVersionHints(files *store.FS, dirs []string) (versionHints, error) {
	hints := versionHints{}
	for _, dir := range dirs {
		raw, err := files.ReadFile(dir + "/" + VersionHintFile)
		switch {
		case err == nil:
			hints[dir] = strings.TrimSpace(string(raw))
		case !isAbsentOrDenied(err):
			return nil, fmt.Errorf("read version hint: %w", err)
		}
	}
	return hints, nil
}

// leadTo reports whether a reader that starts from a version hint opens the metadata file. Such readers
// also probe for the versions that follow the hint.
func (h versionHints) leadTo(location string) bool {
	hint := ""
	base := path.Base(location)
	for dir, content := range h {
		if tablepath.ParseDir(dir) == tablepath.ParseDir(tablepath.Parent(location)) {
			hint = content
		}
	}
	if hint == "" {
		return false
	}

	first, err := strconv.Atoi(hint)
	if match := hadoopMetadataName.FindStringSubmatch(base); match != nil && err == nil {
		version, err := strconv.Atoi(match[1])
		return err == nil && version >= first
	}
	return base == hint || strings.HasPrefix(base, hint+".")
}

// hintedVersion returns the newest version of the table to which a version hint leads, or nil.
func (l *metadataLineage) hintedVersion() (*metadatafile.Outline, error) {
	var names []string
	for _, c := range slices.Backward(l.unlogged) {
		names = append(names, c.Path)
	}
	names = slices.Concat(names, history.MetadataLog(l.tbl.Metadata()), []string{l.tbl.MetadataLocation()})

	// Only the file name is used, because some writers log relative paths.
	for _, name := range slices.Backward(names) {
		for _, dir := range slices.Sorted(maps.Keys(l.hints)) {
			if location := dir + "/" + path.Base(name); l.hints.leadTo(location) {
				if v, err := l.readAncestor(location); v != nil || err != nil {
					return v, err
				}
			}
		}
	}
	return nil, nil
}

// rejectVersionHint returns ErrSkipped if readers may depend on a version hint, which compactor does
// not update. After a migration to a catalog, a hint is often left behind. Such a hint stops only
// deletes, and only while its readers can still read the table.
func (l *metadataLineage) rejectVersionHint(deletes bool) error {
	hinted, err := l.hintedVersion()
	if hinted == nil {
		return err
	}
	if VersionKey(hinted.Path) != VersionKey(l.tbl.MetadataLocation()) {
		if readable, err := l.isReadable(hinted); err != nil || !readable {
			return err
		}
	}

	hint := tablepath.Parent(hinted.Path) + "/" + VersionHintFile
	const advice = "if nothing uses the hint, delete it or " + externalOverrideHint

	current, err := l.readAncestor(l.tbl.MetadataLocation())
	switch {
	case err != nil:
		return err
	case current == nil || !current.HasForeignChange(hinted):
		return outcome.WithLimitation(outcome.LimitationExternal, fmt.Errorf("readers and writers without a catalog find this table through %s, "+
			"which compactor does not update; %s: %w", hint, advice, outcome.ErrSkipped))
	case !deletes:
		return nil
	}

	return fmt.Errorf("%s leads readers to the old version %s, whose files would be deleted; %s: %w", hint, path.Base(hinted.Path), advice, outcome.ErrSkipped)
}

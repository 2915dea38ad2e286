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

// VersionHintFile is the name of the version hint: the file in a metadata directory that tells readers without a
// catalog which version is current.
const VersionHintFile = "version-hint.text"

// versionHintSet holds the contents of version-hint.text files, by directory.
type versionHintSet map[string]string

// readVersionHints reads version-hint.text in each of dirs that has one. A file that may not be read counts as absent.
func readVersionHints(files *store.FS, dirs []string) (versionHintSet, error) {
	set := versionHintSet{}
	for _, dir := range dirs {
		raw, err := files.ReadFile(dir + "/" + VersionHintFile)
		switch {
		case err == nil:
			set[dir] = strings.TrimSpace(string(raw))
		case !isAbsentOrDenied(err):
			return nil, fmt.Errorf("read version hint: %w", err)
		}
	}
	return set, nil
}

// leadTo reports whether a reader that starts from version-hint.text may open the metadata file at location. Only the
// version hint in the file's own directory counts. A version hint holds a version number or a file name. Readers also
// probe for the versions after a number, so "12" leads to v12.metadata.json and to v13.metadata.json, but not to
// v11.metadata.json.
func (h versionHintSet) leadTo(location string) bool {
	versionHint := ""
	base := path.Base(location)
	for dir, content := range h {
		if tablepath.ParseDir(dir) == tablepath.ParseDir(tablepath.Parent(location)) {
			versionHint = content
		}
	}
	if versionHint == "" {
		return false
	}

	first, err := strconv.Atoi(versionHint)
	if match := hadoopMetadataName.FindStringSubmatch(base); match != nil && err == nil {
		version, err := strconv.Atoi(match[1])
		return err == nil && version >= first
	}
	return base == versionHint || strings.HasPrefix(base, versionHint+".")
}

// versionHintTarget returns the metadata file that a reader without a catalog would open: the newest version of the
// table to which a version hint leads. It returns nil if there is none.
func (l *metadataLineage) versionHintTarget() (*metadatafile.Outline, error) {
	var names []string
	for _, c := range slices.Backward(l.unlogged) {
		names = append(names, c.Path)
	}
	names = slices.Concat(names, history.MetadataLog(l.tbl.Metadata()), []string{l.tbl.MetadataLocation()})

	// Only the file name is used, because some writers log relative paths.
	for _, name := range slices.Backward(names) {
		for _, dir := range slices.Sorted(maps.Keys(l.versionHints)) {
			if location := dir + "/" + path.Base(name); l.versionHints.leadTo(location) {
				if v, err := l.readAncestor(location); v != nil || err != nil {
					return v, err
				}
			}
		}
	}
	return nil, nil
}

// rejectVersionHint returns ErrSkipped if readers may depend on a version hint (version-hint.text), which compactor
// does not update. deletes says whether the step is about to delete files.
//
// A version hint that has kept up with the table's writers stops every step. One that has fallen behind was probably
// left over from a migration to a catalog, and stops only deletes. Neither stops anything if it leads to an old version
// whose manifest list is gone.
func (l *metadataLineage) rejectVersionHint(deletes bool) error {
	target, err := l.versionHintTarget()
	if target == nil {
		return err
	}
	if VersionKey(target.Path) != VersionKey(l.tbl.MetadataLocation()) {
		if readable, err := l.isReadable(target); err != nil || !readable {
			return err
		}
	}

	versionHint := tablepath.Parent(target.Path) + "/" + VersionHintFile
	const advice = "if nothing uses the hint, delete it or " + externalOverrideAdvice

	current, err := l.readAncestor(l.tbl.MetadataLocation())
	switch {
	case err != nil:
		return err
	case current == nil || !current.HasForeignChange(target):
		return outcome.WithLimitation(outcome.LimitationExternal, fmt.Errorf("readers and writers without a catalog find this table through %s, "+
			"which compactor does not update; %s: %w", versionHint, advice, outcome.ErrSkipped))
	case !deletes:
		return nil
	}

	return fmt.Errorf("%s leads readers to the old version %s, whose files would be deleted; %s: %w", versionHint, path.Base(target.Path), advice, outcome.ErrSkipped)
}

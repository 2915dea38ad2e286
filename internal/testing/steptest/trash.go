package steptest

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/result"
	"compactor/internal/trash"
	"compactor/pkg/maintenance"
)

// WithGracePeriod returns the options of an orphan removal that uses the trash.
func WithGracePeriod(period time.Duration) maintenance.OrphanOptions {
	return maintenance.OrphanOptions{OlderThan: maintenance.MinOrphanAge, GracePeriod: period}
}

// UseTrash restores the default grace period. A new fixture deletes files at once.
func (f *Fixture) UseTrash() { delete(f.Settings, "defaults.orphans.grace_period") }

// TrashOrphans moves the table's orphans to its trash, which must succeed.
func (f *Fixture) TrashOrphans() *result.Orphans {
	f.T.Helper()
	rep, err := f.Apply(WithGracePeriod(trash.DefaultGracePeriod))
	require.NoError(f.T, err)
	return rep.Orphans
}

// TrashFiles returns the sorted paths of the files in the table's trash.
func (f *Fixture) TrashFiles() []string {
	f.T.Helper()
	return slices.DeleteFunc(f.Files(), func(p string) bool { return !strings.Contains(p, "/_compactor/trash/") })
}

// AgeTrash lets time pass for the files of the trash.
func (f *Fixture) AgeTrash(age time.Duration) {
	f.T.Helper()
	for _, file := range f.TrashFiles() {
		f.SetAge(file, age)
	}
	runs, err := filepath.Glob(strings.TrimPrefix(f.Load().Location(), "file://") + "/_compactor/trash/*")
	require.NoError(f.T, err)
	for _, run := range runs {
		_, suffix, _ := strings.Cut(filepath.Base(run), "-")
		require.NoError(f.T, os.Rename(run, filepath.Dir(run)+"/"+time.Now().Add(-age).UTC().Format("20060102T150405Z")+"-"+suffix))
	}
}

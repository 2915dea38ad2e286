package trash

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"time"

	"compactor/internal/result"
	"compactor/internal/store"
	"compactor/internal/store/tablepath"
)

// versionRecord identifies the object version from which a removed file can be restored. On a versioned bucket, the
// trash stores JSON lists of these records instead of copies.
type versionRecord struct {
	Path      string `json:"path"`
	VersionID string `json:"version_id"`
	Bytes     int64  `json:"bytes"`
}

// writeRecords stores list as a new JSON file in the trash, in the directory of the current run. It does nothing if
// list is empty.
func (t *Trash) writeRecords(ctx context.Context, list []*versionRecord) error {
	if len(list) == 0 {
		return nil
	}
	data, err := json.Marshal(list)
	if err == nil {
		err = t.storage.WithContext(ctx).WriteFile(t.Dir()+"/"+t.run+"/"+versionsSection+"/"+rand.Text()+".json", data)
	}
	if err != nil {
		return fmt.Errorf("record object versions in the trash: %w", err)
	}
	return nil
}

// ErrVersionsEndEarly means that a lifecycle rule deletes or archives a file's version within the grace period.
var ErrVersionsEndEarly = errors.New("a lifecycle rule ends noncurrent versions before the grace period does")

// CheckVersions returns nil if the lifecycle rules of a versioned bucket keep the versions of files for gracePeriod.
// Otherwise, the error is ErrVersionsEndEarly, or says why the rules are unknown. It reads each bucket's rules once.
func (t *Trash) CheckVersions(ctx context.Context, files []store.Object, gracePeriod time.Duration) error {
	for _, o := range files {
		bucket, _ := store.SplitLocation(o.Path)
		rules, isKnown := t.versionRules[bucket]
		if !isKnown {
			var err error
			if rules, err = t.storage.WithContext(ctx).VersionRules(o.Path); err != nil {
				return err
			}
			if t.versionRules == nil {
				t.versionRules = map[string]store.VersionRules{}
			}
			t.versionRules[bucket] = rules
		}

		if !rules.Keep(o.Path, gracePeriod) {
			return ErrVersionsEndEarly
		}
	}
	return nil
}

// obstacleOf classifies a result of CheckVersions. It returns "" for nil.
func obstacleOf(err error) result.CopyCause {
	switch {
	case err == nil:
		return ""
	case errors.Is(err, ErrVersionsEndEarly):
		return result.VersionsEndEarly
	default:
		return result.LifecycleUnknown
	}
}

// probeVersions finds out whether the bucket of the new file at probe is versioned, and whether its versions can be read.
func (t *Trash) probeVersions(ctx context.Context, probe string) {
	storage := t.storage.WithContext(ctx)
	if written, err := storage.Describe(probe); err != nil || written.VersionID == "" {
		return
	}
	t.hasVersions = storage.CanReadVersions(probe)
	if !t.hasVersions {
		t.versionObstacle = result.VersionsUnreadable
	}
}

// keptVersion returns the ID of the version that a versioned bucket will keep after the file o is deleted, or "" if it
// may keep none. It is safe for concurrent use.
//
// A file that is older than the bucket's versioning has the null version. A delete destroys that version if versioning
// is suspended, and MinIO can suspend it for any prefix. The directory of each such file is therefore tested.
func (t *Trash) keptVersion(ctx context.Context, o store.Object) string {
	if o.VersionID != "" {
		return o.VersionID
	}

	test, _ := t.nullVersionTests.LoadOrStore(tablepath.Parent(o.Path), sync.OnceValue(func() bool { return t.keepsNullVersion(ctx, o.Path) }))
	if test.(func() bool)() {
		return store.NullVersion
	}
	return ""
}

// versioningProbe is the name of the empty file that tests a directory's versioning. The name is fixed, so that failed
// deletes leave only one such file. Its suffix lets orphan removal delete it.
const versioningProbe = "compactor-versioning-probe.avro"

// keepsNullVersion reports whether a new file next to the file at path gets a version ID, which means that versioning is
// enabled there, and whether the file itself can be read as the null version.
func (t *Trash) keepsNullVersion(ctx context.Context, path string) bool {
	storage := t.storage.WithContext(ctx)
	probe := tablepath.Parent(path) + "/" + versioningProbe
	if probe == path || storage.CheckScope(probe) != nil {
		return false
	}
	if err := storage.DerivedFrom(path).WriteFile(probe, nil); err != nil {
		return false
	}
	defer t.discard(ctx, []string{probe})

	written, err := storage.Describe(probe)
	return err == nil && written.VersionID != "" && storage.CanReadVersion(path, store.NullVersion)
}

package trash_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/result"
	"compactor/internal/store"
)

func TestCopyCause_NamesOnlyCopiesInVersionedBuckets(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		size                                  int64
		isUnversioned, deniesVersions, isGone bool
		want                                  result.CopyCause
	}{
		"a version":           {size: 1},
		"no versioning":       {size: 1, isUnversioned: true, deniesVersions: true},
		"unreadable versions": {size: 1, deniesVersions: true, want: result.VersionsUnreadable},
		"nothing to copy":     {size: 1, deniesVersions: true, isGone: true},
		"a large file":        {size: store.MaxVersionCopySize + 1, want: result.TooLargeForVersion},
	} {
		t.Run(name, func(t *testing.T) {
			b := newBucket(t)
			b.deniesVersions = c.deniesVersions
			b.describe = func(o *store.Object) {
				o.Size = c.size
				if c.isUnversioned {
					o.VersionID = ""
				}
			}
			const path = "s3://bucket/table/data/a"
			if !c.isGone {
				b.put(path)
			}

			require.Empty(t, b.trash.Move(t.Context(), []string{path}, map[string]int64{path: c.size}, time.Hour))
			require.Equal(t, c.want, b.trash.CopyCause())
		})
	}
}

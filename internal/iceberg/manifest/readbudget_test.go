package manifest

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/assert"

	"compactor/internal/parallel"
)

func TestForEach_BoundedByBytes(t *testing.T) {
	for length, want := range map[int64]int{8 << 10: parallel.Requests, readBudget() / 4: 3, 1 << 40: 2} {
		synctest.Test(t, func(t *testing.T) {
			manifests := slices.Repeat([]iceberg.ManifestFile{File{Length: length}.Manifest(2)}, 2*parallel.Requests)
			var started atomic.Int32
			release, done := make(chan struct{}), make(chan error)
			go func() {
				done <- ForEach(t.Context(), manifests, func(context.Context, int, iceberg.ManifestFile) error {
					started.Add(1)
					<-release
					return nil
				})
			}()

			synctest.Wait()
			assert.EqualValues(t, want, started.Load())
			close(release)
			assert.NoError(t, <-done)
		})
	}
}

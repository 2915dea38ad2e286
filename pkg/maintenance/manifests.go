package maintenance

import (
	"context"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/step/manifests"
)

// ManifestsOptions configures [Maintainer.RewriteManifests].
type ManifestsOptions struct {
	// TargetSize is the desired manifest size in bytes. Zero means 8 MiB.
	TargetSize int64
	// Where selects only the manifests that list a file that may match a SQL condition.
	Where string
	// DryRun only plans, without acquiring the claim or writing.
	DryRun bool
}

// RewriteManifests merges the small data and delete manifests of the current snapshot, separately for
// each partition spec, and clusters their entries by partition. A manifest with more than twice the entries
// of all smaller ones is left alone. Each round makes one commit under the claim. Data files are not
// touched. tbl may have been loaded without the claim: it only determines whether there is work.
//
// Before the commit, the new manifests are read back and their entries are compared with the originals.
// A mismatch is ErrIntegrity. The error may also wrap ErrClaimHeld, ErrClaimLost, ErrConflict, ErrAmbiguous,
// ErrSkipped or ErrStopped. The result is valid even with an error. Calling RewriteManifests again is
// safe, and does nothing after a success.
func (m *Maintainer) RewriteManifests(ctx context.Context, tbl *table.Table, o ManifestsOptions) (Result, error) {
	rep, err := manifests.Run(ctx, m.commitConfig(), tbl, manifests.Options{TargetSize: o.TargetSize, Memory: m.Memory, Where: o.Where, DryRun: o.DryRun})
	return explain(tbl, rep, err)
}

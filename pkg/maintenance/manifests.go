package maintenance

import (
	"cmp"
	"context"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/action"
	"compactor/internal/result"
	"compactor/internal/runner"
)

// ManifestsOptions configures [Maintainer.RewriteManifests]. A zero field leaves the choice to the table's policy.
type ManifestsOptions struct {
	// Branch is the branch whose manifests are merged. The default is main.
	Branch string `key:"defaults.branch"`
	// TargetSize is the desired manifest size in bytes. The default is commit.manifest.target-size-bytes, or 8 MiB.
	TargetSize int64 `key:"defaults.manifests.target_size"`
	// Where selects only the manifests that list a file that may match a SQL condition.
	Where string `key:"defaults.manifests.where"`
}

func (ManifestsOptions) build() (runner.Step, error) { return action.Manifests(), nil }

// ManifestsResult describes a manifest rewrite, or its plan in a dry run.
type ManifestsResult struct {
	Result

	Before, After int // manifests of the branch's head
}

func newManifestsResult(s result.Step) ManifestsResult {
	m := cmp.Or(s.Manifests, &result.Manifests{})
	return ManifestsResult{Result: newResult(s), Before: m.Before, After: m.After}
}

// RewriteManifests merges the small data and delete manifests of a branch, separately for each partition spec, and
// clusters their entries by partition. A manifest with more than twice the entries of all smaller ones is left alone.
//
// Before each commit, the new manifests are read back and their entries are compared with the originals.
// A mismatch is ErrIntegrity.
func (m *Maintainer) RewriteManifests(ctx context.Context, ident table.Identifier, o ManifestsOptions) (ManifestsResult, error) {
	rep, err := m.applyOne(ctx, ident, o)
	return newManifestsResult(rep), err
}

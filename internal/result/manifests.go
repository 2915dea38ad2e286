package result

// Manifests describes the result of RewriteManifests, or its plan in a dry run.
type Manifests struct {
	Before    int             `json:"manifests_before"`
	After     int             `json:"manifests_after"`
	Rewritten int             `json:"manifests_rewritten"`
	Created   int             `json:"manifests_created"`
	Entries   int64           `json:"entries"` // live entries moved
	Groups    []ManifestGroup `json:"groups,omitempty"`

	Where      string `json:"-"` // the filter, if any
	Matching   int    `json:"-"` // manifests that may match it
	Unwritable int    `json:"-"` // small manifests that cannot be rewritten
	Waiting    int    `json:"-"` // manifests that a merge would eliminate, if those are too few for a scheduled run
	Malformed  int    `json:"-"` // Step.Detail describes one of them
}

// ManifestGroup is a set of manifests to merge. They have the same partition spec and content type.
type ManifestGroup struct {
	SpecID    int      `json:"spec_id"`
	Content   string   `json:"content"` // data or deletes
	Manifests []string `json:"manifests"`
	Bytes     int64    `json:"bytes"`
	Expected  int      `json:"expected_manifests"`
}

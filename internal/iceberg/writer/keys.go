package writer

import (
	"slices"
	"strings"
)

// Role is the purpose of a key in a snapshot summary. A bookmark is a key in which a writer records its progress.
type Role int

// Role values.
const (
	// Unknown is the role of any key that may be a bookmark, and of which nothing else is known.
	Unknown Role = iota
	// Label only describes its own commit, as "added-records" does. No writer searches for it. A label that is missing
	// from the list delays expiration, and is repeated in compactor's snapshots. A wrong entry can duplicate rows.
	Label
	// SinkBookmark belongs to Iceberg's sinks for Flink, Kafka Connect or Spark Structured Streaming, which search the
	// table's history for it. All unknown keys with the prefix of a sink have this role.
	SinkBookmark
	// SinkLabel accompanies a SinkBookmark, and records no progress itself.
	SinkLabel
	// NewestBookmark is read only from the newest snapshot of the writer's branch.
	NewestBookmark
	// AnyBranchBookmark is written to main, but read from the newest snapshot of any branch.
	AnyBranchBookmark
	// Signature may be a bookmark, but its writer takes any snapshot that has the key for its own commit.
	Signature
)

// IsSinkKey reports whether keys of this role belong to Iceberg's streaming sinks.
func (r Role) IsSinkKey() bool { return r == SinkBookmark || r == SinkLabel }

// IsReadFromNewest reports whether keys of this role are bookmarks that their writer reads only from the newest snapshot.
func (r Role) IsReadFromNewest() bool { return r == NewestBookmark || r == AnyBranchBookmark }

// keyRule assigns a role to the summary keys that match a pattern, which is a key, or a prefix followed by "*".
type keyRule struct {
	pattern string
	role    Role
}

func (r keyRule) matches(key string) bool {
	if prefix, isPrefix := strings.CutSuffix(r.pattern, "*"); isPrefix {
		return strings.HasPrefix(key, prefix)
	}
	return key == r.pattern
}

// RoleOf returns the role of a summary key.
func RoleOf(key string) Role {
	_, role := lookUpKey(key)
	return role
}

// lookUpKey returns the index in programs of the program that writes a summary key, or -1, and the key's role.
func lookUpKey(key string) (owner int, _ Role) {
	if isCommonLabel(key) {
		return -1, Label
	}
	for i := range programs {
		for _, rule := range programs[i].keys {
			if rule.matches(key) {
				return i, rule.role
			}
		}
	}
	return -1, Unknown
}

// isCommonLabel reports whether key is a label of Iceberg's libraries, which any writer may set, or of compactor.
func isCommonLabel(key string) bool {
	verb, noun, _ := strings.Cut(key, "-")
	if slices.Contains([]string{"added", "deleted", "removed", "total"}, verb) {
		switch noun {
		case "data-files", "records", "files-size", "delete-files", "position-delete-files", "position-deletes",
			"equality-delete-files", "equality-deletes", "dvs", "duplicate-files", "rows":
			return true
		}
	}

	switch key {
	case "operation", "changed-partition-count", "partition-summaries-included", "replace-partitions",
		"manifests-created", "manifests-kept", "manifests-replaced", "entries-processed",
		"wap.id", "published-wap-id", "source-snapshot-id",
		EngineNameKey, EngineVersionKey, "iceberg-version", appIDKey, appNameKey:
		return true
	}
	return strings.HasPrefix(key, "partitions.") || strings.HasPrefix(key, "compactor.")
}

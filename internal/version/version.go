// Package version identifies the running build of compactor.
package version

import (
	"fmt"
	"runtime/debug"
	"slices"
	"strings"
)

// Info describes a build.
type Info struct {
	Version   string            `json:"version"` // module version, or "devel"
	Commit    string            `json:"commit"`  // VCS revision, with "-dirty" for changed files; may be empty
	Time      string            `json:"time"`    // RFC 3339 time of the commit; may be empty
	Go        string            `json:"go"`
	Libraries map[string]string `json:"libraries"` // versions of key dependencies, by module path
}

// reportedModules returns the dependencies whose versions are useful for troubleshooting.
func reportedModules() []string {
	return []string{
		"github.com/apache/iceberg-go",
		"github.com/apache/arrow-go/v18",
		"github.com/jackc/pgx/v5",
		"github.com/aws/aws-sdk-go-v2",
	}
}

// Get reads the build information that the Go linker put into the binary.
func Get() Info {
	bi, ok := debug.ReadBuildInfo()
	if !ok {
		return Info{Version: "unknown"}
	}

	info := Info{Version: bi.Main.Version, Go: bi.GoVersion, Libraries: map[string]string{}}
	for _, dep := range bi.Deps {
		if dep.Path == "compactor" { // The main module is a program that uses the public packages.
			info.Version = dep.Version
		}
	}
	if info.Version == "" || info.Version == "(devel)" {
		info.Version = "devel"
	}

	dirty := false
	for _, s := range bi.Settings {
		switch s.Key {
		case "vcs.revision":
			info.Commit = s.Value
		case "vcs.time":
			info.Time = s.Value
		case "vcs.modified":
			dirty = s.Value == "true"
		}
	}
	if dirty && info.Commit != "" {
		info.Commit += "-dirty"
	}

	for _, dep := range bi.Deps {
		if slices.Contains(reportedModules(), dep.Path) {
			info.Libraries[dep.Path] = dep.Version
		}
	}
	return info
}

// String returns a human-readable, one-line summary.
func (i Info) String() string {
	parts := []string{i.Version}
	if i.Commit != "" {
		parts = append(parts, i.Commit)
	}
	return fmt.Sprintf("%s (%s)", strings.Join(parts, " "), i.Go)
}

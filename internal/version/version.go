// Package version identifies the running build of compactor.
package version

import (
	_ "embed"
	"fmt"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
)

// release is the only definition of the version. The Makefile and the scripts read the same file.
//
//go:embed VERSION
var release string

// Info describes a build.
type Info struct {
	Version   string            `json:"version"` // the latest release in the source, as MAJOR.MINOR.PATCH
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

// Get returns the version, with the build information that the Go linker put into the binary.
func Get() Info {
	info := Info{Version: strings.TrimSpace(release), Go: runtime.Version(), Libraries: map[string]string{}}
	bi, ok := debug.ReadBuildInfo()
	if !ok {
		return info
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

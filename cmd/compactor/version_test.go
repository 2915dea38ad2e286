package main

import (
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/version"
)

// TestDocs_Version checks the copies of internal/version/VERSION, in files that cannot refer to it.
func TestDocs_Version(t *testing.T) {
	release := version.Get().Version
	require.Regexp(t, `^\d+\.\d+\.\d+$`, release)

	mention := regexp.MustCompile(`(?m)(compactor:|^version: |^appVersion: |current version is )\d+\.\d+\.\d+`)
	for _, file := range []string{
		"README.md", "docs/reference/installation.md", "docs/guides/schedule.md",
		"configs/helm/compactor/Chart.yaml", "configs/kubernetes/cronjob.yaml", "configs/kubernetes/cronjob-check.yaml",
	} {
		content := readPage(t, file)
		require.Regexp(t, mention, content, file)
		requireGenerated(t, "../../"+file, mention.ReplaceAllString(content, "${1}"+release))
	}

	newest := regexp.MustCompile(`(?m)^## (\d\S+)`).FindStringSubmatch(readPage(t, "CHANGELOG.md"))
	require.Equal(t, release, newest[1], "the newest release in CHANGELOG.md")
}

package deploy

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/moby/buildkit/frontend/dockerfile/instructions"
	"github.com/moby/buildkit/frontend/dockerfile/linter"
	"github.com/moby/buildkit/frontend/dockerfile/parser"
	"github.com/stretchr/testify/require"
)

// BuildKit's remaining lint rules need the base images. The image job of the CI workflow runs them.
func TestDockerfile(t *testing.T) {
	content := readFile(t, "configs/docker/Dockerfile")
	parsed, err := parser.Parse(strings.NewReader(content))
	require.NoError(t, err)
	require.Empty(t, parsed.Warnings)

	warn := func(rule, _, _, message string, _ []parser.Range) { t.Errorf("%s: %s", rule, message) }
	stages, _, err := instructions.Parse(parsed.AST, linter.New(&linter.Config{Warn: warn}))
	require.NoError(t, err)
	require.Len(t, stages, 2)
	for _, command := range stages[1].Commands {
		switch c := command.(type) {
		case *instructions.CopyCommand:
			require.Equal(t, stages[0].Name, c.From)
		case *instructions.EntrypointCommand:
			require.False(t, c.PrependShell, "the image has no shell")
		}
	}

	require.Contains(t, content, "\nUSER 65532:65532\n", "must match the UID in the manifests")
	for _, from := range regexp.MustCompile(`ARG (?:BUILDER|BASE)=(\S+)`).FindAllStringSubmatch(content, -1) {
		require.Regexp(t, `^[^:]+:[^:]+$`, from[1])
		require.NotContains(t, from[1], ":latest")
	}
}

func TestMakeImage_SelectsEngine(t *testing.T) {
	path := t.TempDir()
	dryRun := func() (int, string) {
		return runCommand(t, []string{"PATH=" + path}, "make", "-C", root, "--dry-run", "image")
	}

	status, out := dryRun()
	require.NotZero(t, status)
	require.Contains(t, out, "install Docker or Podman")

	image := regexp.MustCompile(`image: (\S+)`).FindStringSubmatch(readFile(t, "configs/kubernetes/cronjob.yaml"))[1]
	require.Contains(t, readFile(t, "configs/kubernetes/cronjob-check.yaml"), "image: "+image+"\n")
	for _, engine := range []string{"podman", "docker"} {
		require.NoError(t, os.WriteFile(filepath.Join(path, engine), nil, 0o700))
		status, out = dryRun()
		require.Zero(t, status, out)
		require.Contains(t, out, engine+` build -f configs/docker/Dockerfile -t "`+image+`"`)
	}
}

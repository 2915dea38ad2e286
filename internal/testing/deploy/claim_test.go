package deploy

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
)

func TestExamples_FailWithoutClaimSecret(t *testing.T) {
	bin, err := buildBinary()
	require.NoError(t, err)

	const namedMode = "catalog: {uri: 'http://127.0.0.1:1', warehouse: lake}\nclaim: {mode: advisory}"
	flagsOf := func(path string) string {
		match := regexp.MustCompile(`(?m)compactor run (.*?)(?: 2>&1|$)`).FindStringSubmatch(readFile(t, path))
		require.NotNil(t, match, path)
		return match[1]
	}
	configMap := ofType[*corev1.ConfigMap](decodeObjects(t, readFile(t, "configs/kubernetes/config.yaml")))[0]

	for name, example := range map[string]struct{ flags, config string }{
		"cron":       {flagsOf("configs/cron/compactor"), namedMode},
		"systemd":    {flagsOf("configs/systemd/compactor.service"), namedMode},
		"kubernetes": {"--all", configMap.Data["compactor.yaml"]},
	} {
		file := filepath.Join(t.TempDir(), "compactor.yaml")
		require.NoError(t, os.WriteFile(file, []byte(example.config), 0o600))

		// "env -i" removes any claim settings from the environment.
		args := []string{"-i", bin, "run", "--config", file}
		status, out := runCommand(t, nil, "env", append(args, strings.Fields(example.flags)...)...)
		require.Equal(t, 2, status, "%s: %s", name, out)
		require.Contains(t, out, "is required in claim mode advisory", name)
		require.NotContains(t, out, "publish metrics", "%s needs a Pushgateway", name)
	}
}

func TestChart_RequiresClaimMode(t *testing.T) {
	for _, replacement := range []string{"", ", claim: {realm: lake}", ", claim: {mode: auto}"} {
		_, err := render(t, "compactor", strings.Replace(requiredValues, ", claim: {mode: advisory}", replacement, 1))
		require.ErrorContains(t, err, "claim", replacement)
		require.ErrorContains(t, err, "advisory", replacement)
	}
}

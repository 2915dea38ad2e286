package deploy

import (
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"

	"github.com/compose-spec/compose-go/v2/cli"
	"github.com/compose-spec/compose-go/v2/types"
	"github.com/stretchr/testify/require"
)

func composeServices(t *testing.T, env ...string) types.Services {
	t.Helper()
	options, err := cli.NewProjectOptions([]string{root + "/configs/compose/lakekeeper-minio.yaml"}, cli.WithEnv(env))
	require.NoError(t, err)
	project, err := options.LoadProject(t.Context())
	require.NoError(t, err)
	return project.Services
}

func TestCompose_PinsTestedVersions(t *testing.T) {
	services := composeServices(t)
	require.Regexp(t, `:v\d+\.\d+\.\d+$`, services["catalog"].Image)

	version := regexp.MustCompile(`(?m)^minio_version=(\S+)$`).FindStringSubmatch(readFile(t, "scripts/lib.sh"))
	require.Len(t, version, 2)
	minio := services["store"]
	require.Empty(t, minio.Image, "MinIO's own images were withdrawn")
	require.Empty(t, minio.Build.DockerfileInline, "Compose cannot build that without Buildx")
	dockerfile, err := os.ReadFile(filepath.Join(minio.Build.Context, minio.Build.Dockerfile))
	require.NoError(t, err)
	require.Contains(t, string(dockerfile), "minio-server=="+version[1]+" ")
	require.Contains(t, string(dockerfile), " "+minio.HealthCheck.Test[1]+" ", "the health check's command must be installed")
}

func TestCompose_RemoteSigningDisablesSTS(t *testing.T) {
	for value, want := range map[string]bool{"": true, "false": false} {
		command := composeServices(t, "SMOKE_STS_ENABLED="+value)["warehouse"].Command
		var warehouse struct {
			Profile map[string]any `json:"storage-profile"`
		}
		require.NoError(t, json.Unmarshal([]byte(command[slices.Index(command, "--data")+1]), &warehouse))
		require.Equal(t, want, warehouse.Profile["sts-enabled"])
	}
}

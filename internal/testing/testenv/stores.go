package testenv

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/stretchr/testify/require"
)

// NewSeaweedFS starts SeaweedFS and the reference catalog, and destroys them when the test ends.
func NewSeaweedFS(tb testing.TB) *Lake {
	tb.Helper()
	lake := prepareStore(tb, "seaweedfs", seaweedFSVersion, "weed")
	server := lake.store
	server.spec.Args = []string{
		"server", "-dir=" + server.dir, "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-s3", "-s3.config=config", "-s3.port.iceberg=0",
		"-volume.max=100", "-master.volumeSizeLimitMB=256",
	}
	for i, service := range []string{"s3", "master", "volume", "filer"} {
		server.spec.Args = append(server.spec.Args,
			fmt.Sprintf("-%s.port=%d", service, server.ports.port(2*i)), fmt.Sprintf("-%s.port.grpc=%d", service, server.ports.port(2*i+1)))
	}
	server.ready = func() error { return probeHTTP(lake.S3Endpoint + "/status") }

	const config = `{"identities": [{"name": "test", "actions": ["Admin"], "credentials": [{"accessKey": %q, "secretKey": %q}]}]}`
	require.NoError(tb, os.WriteFile(filepath.Join(server.dir, "config"), fmt.Appendf(nil, config, lake.AccessKey, lake.SecretKey), 0o600))
	require.NoError(tb, server.start())
	return lake.withBucketAndCatalog(tb)
}

const garageConfig = `metadata_dir = "meta"
data_dir = "data"
db_engine = "sqlite"
replication_factor = 1
rpc_bind_addr = %[1]q
rpc_public_addr = %[1]q
rpc_secret = %[2]q
[s3_api]
api_bind_addr = %[3]q
s3_region = %[4]q
`

// NewGarage starts Garage and the reference catalog, and destroys them when the test ends.
func NewGarage(tb testing.TB) *Lake {
	tb.Helper()
	lake := prepareStore(tb, "garage", garageVersion, "garage")
	server := lake.store
	command := func(args string) *exec.Cmd {
		cmd := exec.Command(server.spec.Path, strings.Fields("-c config "+args)...)
		cmd.Dir = server.dir
		return cmd
	}
	server.spec.Args = []string{"-c", "config", "server"}
	server.ready = func() error { return command("status").Run() }

	config := fmt.Appendf(nil, garageConfig, loopback(server.ports.port(1)), lake.SecretKey, loopback(server.ports.port(0)), lake.Region)
	require.NoError(tb, os.WriteFile(filepath.Join(server.dir, "config"), config, 0o600))
	require.NoError(tb, server.start())

	address, err := command("node id --quiet").Output()
	require.NoError(tb, err)
	node, _, _ := strings.Cut(string(address), "@")
	for _, args := range []string{
		"layout assign --zone test --capacity 1G " + node, "layout apply --version 1",
		"key import --yes " + lake.AccessKey + " " + lake.SecretKey, "key allow --create-bucket " + lake.AccessKey,
	} {
		out, err := command(args).CombinedOutput()
		require.NoError(tb, err, "garage %s: %s", args, out)
	}
	return lake.withBucketAndCatalog(tb)
}

// prepareStore returns a lake whose S3 server is not yet configured. Its keys have the form that Garage requires.
func prepareStore(tb testing.TB, name, version, program string) *Lake {
	tb.Helper()
	Integration(tb)
	server, err := newServer(name, nil)
	require.NoError(tb, err)
	tb.Cleanup(server.destroy)

	server.spec.Path = ToolPath(tb, name+"-"+version, "bin", program)
	return &Lake{
		S3Endpoint: "http://" + loopback(server.ports.port(0)), Region: "us-east-1", Bucket: lakeBucket, Warehouse: "s3://" + lakeBucket,
		AccessKey: fmt.Sprintf("GK%x", randomName(12)), SecretKey: fmt.Sprintf("%x%x", randomName(16), randomName(16)), store: server,
	}
}

func (l *Lake) withBucketAndCatalog(tb testing.TB) *Lake {
	tb.Helper()
	_, err := l.s3Client().CreateBucket(tb.Context(), &s3.CreateBucketInput{Bucket: &l.Bucket})
	require.NoError(tb, err)
	require.NoError(tb, l.startReference())
	tb.Cleanup(l.server.destroy)
	return l.forTest()
}

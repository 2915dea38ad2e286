package deploy

import (
	"bytes"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net"
	"os/exec"
	"runtime"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// controlPlane is etcd, the API server and the Job controller, on loopback. It has no nodes, so pods
// are admitted but never run.
type controlPlane struct {
	kubeconfig string
	cacheDir   string
}

const kubeconfigFormat = `
apiVersion: v1
kind: Config
current-context: test
contexts: [{name: test, context: {cluster: test, user: admin, namespace: lake}}]
clusters: [{name: test, cluster: {server: "https://127.0.0.1:%s", insecure-skip-tls-verify: true}}]
users: [{name: admin, user: {token: %q}}]
`

// startControlPlane starts a control plane whose current namespace enforces the restricted Pod
// Security level.
func startControlPlane(t *testing.T) controlPlane {
	t.Helper()
	if runtime.GOOS != "linux" {
		t.Skip("the Kubernetes control plane requires Linux")
	}

	ports := freePorts(t, 3)
	etcd, peer, port := "http://127.0.0.1:"+ports[0], "http://127.0.0.1:"+ports[1], ports[2]
	startServer(t, "etcd", "--data-dir="+t.TempDir(), "--listen-client-urls="+etcd, "--advertise-client-urls="+etcd, "--listen-peer-urls="+peer)

	key, err := rsa.GenerateKey(rand.Reader, 2048)
	require.NoError(t, err)
	keyFile := tempFile(t, string(pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)})))
	token := rand.Text()
	startServer(t, "kube_apiserver", "--etcd-servers="+etcd, "--cert-dir="+t.TempDir(),
		"--bind-address=127.0.0.1", "--advertise-address=127.0.0.1", "--secure-port="+port,
		"--endpoint-reconciler-type=none", "--service-cluster-ip-range=10.0.0.0/24",
		"--token-auth-file="+tempFile(t, token+",admin,admin,system:masters\n"), "--anonymous-auth=false",
		"--service-account-issuer=test", "--service-account-key-file="+keyFile, "--service-account-signing-key-file="+keyFile)

	c := controlPlane{kubeconfig: tempFile(t, fmt.Sprintf(kubeconfigFormat, port, token)), cacheDir: t.TempDir()}
	waitFor(t, "the API server", func() bool {
		status, _ := c.try(t, "kubectl", "get", "--raw=/readyz")
		return status == 0
	})
	startServer(t, "kube_controller_manager", "--kubeconfig="+c.kubeconfig, "--controllers=job", "--leader-elect=false", "--secure-port=0")

	c.run(t, "kubectl", "create", "namespace", "lake")
	c.run(t, "kubectl", "label", "namespace", "lake", "pod-security.kubernetes.io/enforce=restricted", "pod-security.kubernetes.io/warn=restricted")
	return c
}

// try runs kubectl or helm against the control plane and returns its exit code and output.
func (c controlPlane) try(t *testing.T, tool string, args ...string) (int, string) {
	t.Helper()
	return runCommand(t, []string{"KUBECONFIG=" + c.kubeconfig, "KUBECACHEDIR=" + c.cacheDir}, toolPath(t, tool), args...)
}

// run is like try, but requires success.
func (c controlPlane) run(t *testing.T, tool string, args ...string) string {
	t.Helper()
	status, out := c.try(t, tool, args...)
	require.Zero(t, status, out)
	return out
}

// startServer runs a tool until the test ends, and logs the end of its output if the test fails.
func startServer(t *testing.T, tool string, args ...string) {
	t.Helper()
	var out bytes.Buffer
	cmd := exec.CommandContext(t.Context(), toolPath(t, tool), args...)
	cmd.Env = []string{"ETCD_UNSUPPORTED_ARCH=" + runtime.GOARCH} // etcd 3.4 requires this on arm64.
	cmd.Stdout, cmd.Stderr = &out, &out
	require.NoError(t, cmd.Start())

	t.Cleanup(func() {
		err := cmd.Wait()
		if t.Failed() {
			t.Logf("%s: %v\n%s", tool, err, out.Bytes()[max(0, out.Len()-2048):])
		}
	})
}

// freePorts returns n distinct unused ports.
func freePorts(t *testing.T, n int) []string {
	t.Helper()
	ports := make([]string, n)
	for i := range ports {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		require.NoError(t, err)
		defer func() { require.NoError(t, listener.Close()) }()
		ports[i] = strconv.Itoa(listener.Addr().(*net.TCPAddr).Port)
	}
	return ports
}

// waitFor polls done on the test's goroutine, so done may fail the test.
func waitFor(t *testing.T, what string, done func() bool) {
	t.Helper()
	timeout, tick := time.After(2*time.Minute), time.Tick(250*time.Millisecond)
	for !done() {
		select {
		case <-timeout:
			t.Fatalf("timed out waiting for %s", what)
		case <-tick:
		}
	}
}

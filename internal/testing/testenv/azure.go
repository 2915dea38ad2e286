package testenv

import (
	"bytes"
	"context"
	"encoding/base64"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore/streaming"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/blockblob"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/container"
)

// Azure is Azurite, Microsoft's Blob Storage emulator, behind a proxy that implements the Put Block
// From URL operation, which Azurite lacks.
type Azure struct {
	*Proxy
	Account, Key string
	// Endpoint is the URL of the storage account.
	Endpoint string
	key      *container.SharedKeyCredential
}

// NewAzure starts Azurite and stops it when the test ends.
func NewAzure(tb testing.TB) *Azure {
	tb.Helper()
	Integration(tb)
	a := &Azure{Account: "account", Key: base64.StdEncoding.EncodeToString([]byte(randomName(20)))}
	server, err := newServer("azurite", nil)
	if err != nil {
		tb.Fatal(err)
	}

	address := loopback(server.ports.port(0))
	host, port, _ := strings.Cut(address, ":")
	server.spec.Path = ToolPath(tb, "nodejs-"+nodeVersion, "bin", "node")
	server.spec.Args = []string{
		ToolPath(tb, "azurite-"+azuriteVersion, "node_modules", "azurite", "dist", "src", "blob", "main.js"),
		"--blobHost", host, "--blobPort", port, "--inMemoryPersistence", "--disableTelemetry", "--silent", "--skipApiVersionCheck",
	}
	server.spec.Env = []string{"AZURITE_ACCOUNTS=" + a.Account + ":" + a.Key}
	server.ready = func() error {
		conn, err := net.Dial("tcp", address)
		if err != nil {
			return err
		}
		return conn.Close()
	}

	if err := server.startOrDestroy(nil); err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(server.destroy)

	if a.key, err = container.NewSharedKeyCredential(a.Account, a.Key); err != nil {
		tb.Fatal(err)
	}

	copyProxy := NewProxy(tb, "http://"+address)
	copyProxy.Handle(Rule{Match: IsBlockCopy, Action: Action{run: a.handleBlockCopy}})
	a.Proxy = NewProxy(tb, copyProxy.URL)
	a.Endpoint = a.URL + "/" + a.Account
	return a
}

// Container creates a container and returns its name and a client for it.
func (a *Azure) Container(tb testing.TB) (name string, client *container.Client) {
	tb.Helper()
	name = "c" + randomName(12)
	client, err := container.NewClientWithSharedKeyCredential(a.Endpoint+"/"+name, a.key, nil)
	if err == nil {
		_, err = client.Create(tb.Context(), nil)
	}
	if err != nil {
		tb.Fatal(err)
	}
	return name, client
}

// IsBlockCopy reports whether r is a Put Block From URL request.
func IsBlockCopy(r *http.Request) bool { return r.Header.Get("X-Ms-Copy-Source") != "" }

// handleBlockCopy lets Azurite validate the request, and performs the copy if Azurite responds with
// 501 Not Implemented.
func (a *Azure) handleBlockCopy(x *exchange, _ func(*http.Request, int)) {
	x.forward(nil, func(status int, header http.Header, body []byte) (int, []byte) {
		if status != http.StatusNotImplemented {
			return status, body
		}
		header.Del("X-Ms-Error-Code")
		status, err := a.copyBlock(x)
		if err != nil {
			return http.StatusInternalServerError, []byte(err.Error())
		}
		return status, nil
	})
}

// copyBlock reads the requested range of the source blob and stages it as a block.
func (a *Azure) copyBlock(x *exchange) (status int, err error) {
	r := x.r
	ctx := context.WithoutCancel(r.Context())
	source, err := url.Parse(r.Header.Get("X-Ms-Copy-Source"))
	if err != nil {
		return 0, err
	}
	source.Host = x.proxy.target.Host // A server-side read bypasses the proxies.

	request, err := http.NewRequestWithContext(ctx, http.MethodGet, source.String(), nil)
	if err != nil {
		return 0, err
	}
	request.Header.Set("X-Ms-Version", r.Header.Get("X-Ms-Version"))
	request.Header.Set("X-Ms-Range", r.Header.Get("X-Ms-Source-Range"))
	if condition := r.Header.Get("X-Ms-Source-If-Match"); condition != "" {
		request.Header.Set("If-Match", condition)
	}

	response, err := x.proxy.transport.RoundTrip(request)
	if err != nil {
		return 0, err
	}
	defer func() { _ = response.Body.Close() }()
	data, err := io.ReadAll(response.Body)
	if err != nil || response.StatusCode >= http.StatusMultipleChoices {
		return response.StatusCode, err
	}

	b, err := blockblob.NewClientWithSharedKeyCredential(x.proxy.target.String()+r.URL.EscapedPath(), a.key, nil)
	if err == nil {
		_, err = b.StageBlock(ctx, r.URL.Query().Get("blockid"), streaming.NopCloser(bytes.NewReader(data)), nil)
	}
	return http.StatusCreated, err
}

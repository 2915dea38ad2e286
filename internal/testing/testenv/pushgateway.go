package testenv

import (
	"fmt"
	"net/http"
	"testing"
)

// NewPushgateway starts a Pushgateway and returns its base URL. It stops when the test ends.
func NewPushgateway(tb testing.TB) string {
	tb.Helper()
	Integration(tb)
	server, err := newServer("pushgateway", nil)
	if err != nil {
		tb.Fatal(err)
	}

	address := loopback(server.ports.port(0))
	server.spec.Path, server.spec.Args = ProgramPath(tb, "prometheus-pushgateway"), []string{"--web.listen-address=" + address}
	server.ready = func() error { return probeHTTP("http://" + address + "/-/ready") }
	if err := server.startOrDestroy(nil); err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(server.destroy)
	return "http://" + address
}

// probeHTTP returns an error unless a GET request to address returns 200 OK.
func probeHTTP(address string) error {
	client := http.Client{Timeout: startTimeout}
	defer client.CloseIdleConnections()

	response, err := client.Get(address)
	if err != nil {
		return err
	}
	if err := response.Body.Close(); err != nil {
		return err
	}
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s returned %s", address, response.Status)
	}
	return nil
}

package hive_test

import (
	"bufio"
	"bytes"
	"context"
	"io"
	"net"
	"sync"
	"testing"

	"github.com/apache/thrift/lib/go/thrift"
	"github.com/stretchr/testify/require"
)

const hiveAlter = "alter_table_with_environment_context"

// thriftHandler returns the response to an encoded request, or nil to close the connection instead.
// forward exchanges a request with the real server.
type thriftHandler func(request []byte, forward func([]byte) []byte) []byte

// thriftProxy injects faults between a client and a metastore.
type thriftProxy struct {
	uri    string
	once   sync.Map // method to the thriftHandler of its next request
	always sync.Map // method to the thriftHandler of its other requests
}

func (p *thriftProxy) handleOnce(method string, h thriftHandler) { p.once.Store(method, h) }
func (p *thriftProxy) handle(method string, h thriftHandler)     { p.always.Store(method, h) }

func loseThriftRequest([]byte, func([]byte) []byte) []byte { return nil }

func loseThriftResponse(request []byte, forward func([]byte) []byte) []byte {
	forward(request)
	return nil
}

func beforeThriftRequest(do func()) thriftHandler {
	return func(request []byte, forward func([]byte) []byte) []byte {
		do()
		return forward(request)
	}
}

func newThriftProxy(t *testing.T, target string) *thriftProxy {
	t.Helper()
	p := &thriftProxy{}
	p.uri = serveThrift(t, func(client net.Conn) {
		server, err := net.Dial("tcp", target)
		if err != nil {
			return
		}
		defer func() { _ = server.Close() }()

		requests, responses := bufio.NewReader(client), bufio.NewReader(server)
		forward := func(request []byte) []byte {
			_, _ = server.Write(request)
			_, response := readThriftMessage(responses)
			return response
		}
		for method, request := readThriftMessage(requests); request != nil; method, request = readThriftMessage(requests) {
			h, found := p.once.LoadAndDelete(method)
			if !found {
				h, _ = p.always.LoadOrStore(method, beforeThriftRequest(func() {}))
			}
			response := h.(thriftHandler)(request, forward)
			if response == nil {
				return
			}
			_, _ = client.Write(response)
		}
	})
	return p
}

// serveThrift calls serve for each connection to the returned URI.
func serveThrift(t *testing.T, serve func(net.Conn)) string {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)

	var running sync.WaitGroup
	running.Go(func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			running.Go(func() {
				serve(conn)
				_ = conn.Close()
			})
		}
	})
	t.Cleanup(func() {
		_ = listener.Close()
		running.Wait()
	})
	return "thrift://" + listener.Addr().String()
}

// readThriftMessage returns the next message, or nil if the connection is closed.
func readThriftMessage(r io.Reader) (method string, message []byte) {
	var read bytes.Buffer
	protocol := thrift.NewTBinaryProtocolConf(&thrift.StreamTransport{Reader: io.TeeReader(r, &read)}, nil)
	method, _, _, err := protocol.ReadMessageBegin(context.Background())
	if err != nil || protocol.Skip(context.Background(), thrift.STRUCT) != nil {
		return "", nil
	}
	return method, read.Bytes()
}

// Package spark runs SQL queries on a Spark Connect server.
package spark

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/url"
	"strings"
	"time"

	"github.com/google/uuid"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"

	"compactor/internal/spark/connectpb"
)

const (
	defaultPort = "15002"
	// maxMessageBytes is Spark's default limit for a gRPC message.
	maxMessageBytes = 128 << 20
	// keepaliveInterval is how long a connection may be idle before the client pings the server.
	keepaliveInterval = time.Minute
)

// Server identifies a Spark Connect server.
type Server struct {
	// Remote is a Spark connection string, such as sc://host:15002/;use_ssl=true;user_id=name.
	// Unknown parameters are sent as request headers.
	Remote string
	// Token is the bearer token. A token in Remote takes precedence.
	Token string
}

// Query runs a SQL query and returns the first column of its result as strings. On error, it also
// returns the rows received so far.
//
// progress receives the task counts of the latest stage and must not block. Canceling ctx cancels
// the query. If this process dies, the server cancels the query after five minutes.
func (s Server) Query(ctx context.Context, sql string, progress func(done, total int)) ([]string, error) {
	q, err := s.newQuery()
	if err != nil {
		return nil, err
	}
	defer q.release(ctx)

	q.progress = progress
	err = q.execute(ctx, sql)
	return q.rows, err
}

// newQuery parses the connection string and creates a client, which connects on first use.
func (s Server) newQuery() (*query, error) {
	address, parameters, _ := strings.Cut(strings.TrimPrefix(s.Remote, "sc://"), "/")
	if _, _, err := net.SplitHostPort(address); err != nil {
		address = net.JoinHostPort(strings.Trim(address, "[]"), defaultPort)
	}
	host, _, _ := net.SplitHostPort(address)

	headers := metadata.MD{}
	user := "compactor"
	token := s.Token
	useTLS := false
	for parameter := range strings.SplitSeq(parameters, ";") {
		name, value, _ := strings.Cut(parameter, "=")
		value, err := url.PathUnescape(value)
		if err != nil {
			return nil, fmt.Errorf("parse Spark connection string: parameter %s must be URL-encoded", name)
		}
		switch name {
		case "token":
			token = value
		case "use_ssl":
			useTLS = strings.EqualFold(value, "true")
		case "user_id":
			user = value
		case "", "user_agent", "session_id":
		default:
			headers.Set(name, value)
		}
	}

	// Like Spark's own clients, send a token in plain text only to localhost.
	if token != "" {
		headers.Set("authorization", "Bearer "+token)
		useTLS = useTLS || host != "localhost"
	}
	transport := insecure.NewCredentials()
	if useTLS {
		transport = credentials.NewTLS(&tls.Config{MinVersion: tls.VersionTLS12})
	}

	conn, err := grpc.NewClient("passthrough:///"+address,
		grpc.WithTransportCredentials(transport),
		grpc.WithUserAgent("compactor"),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: keepaliveInterval}),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxMessageBytes), grpc.MaxCallSendMsgSize(maxMessageBytes)))
	if err != nil {
		return nil, fmt.Errorf("connect to Spark at %s: %w", address, err)
	}

	return &query{
		conn: conn, headers: headers, user: &connectpb.UserContext{UserId: user},
		sessionID: uuid.NewString(), operationID: uuid.NewString(),
	}, nil
}

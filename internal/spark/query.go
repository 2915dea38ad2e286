package spark

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/apache/arrow-go/v18/arrow/ipc"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"compactor/internal/spark/connectpb"
)

const (
	service = "/spark.connect.SparkConnectService/"
	// reconnectTimeout is how long the server may be unreachable during a query.
	reconnectTimeout = time.Minute
	// releaseTimeout limits the requests that clean up after a query.
	releaseTimeout = 10 * time.Second
)

// query is a reattachable execution in its own Spark session.
type query struct {
	conn        *grpc.ClientConn
	headers     metadata.MD
	user        *connectpb.UserContext
	sessionID   string
	operationID string
	progress    func(done, total int)

	lastResponseID   string
	unreachableSince time.Time // zero while the server responds
	complete         bool
	rows             []string
}

// execute starts the query and reattaches to its response stream until the result is complete.
func (q *query) execute(ctx context.Context, sql string) error {
	err := q.stream(ctx, "ExecutePlan", &connectpb.ExecutePlanRequest{
		SessionId: q.sessionID, UserContext: q.user, OperationId: q.operationID,
		Plan: &connectpb.Plan{Root: &connectpb.Relation{Sql: &connectpb.SQL{Query: sql}}},
		RequestOptions: []*connectpb.ExecutePlanRequest_RequestOption{
			{ReattachOptions: &connectpb.ReattachOptions{Reattachable: true}},
		},
	})

	for err == nil && !q.complete {
		err = q.stream(ctx, "ReattachExecute", &connectpb.ReattachExecuteRequest{
			SessionId: q.sessionID, UserContext: q.user, OperationId: q.operationID,
			LastResponseId: q.lastResponseID,
		})
	}
	return err
}

// stream sends a request and handles responses until the stream ends. It returns nil if the query
// is complete or the caller should reattach.
func (q *query) stream(ctx context.Context, method string, request proto.Message) error {
	callCtx, cancel := context.WithCancel(metadata.NewOutgoingContext(ctx, q.headers))
	defer cancel()

	stream, err := q.conn.NewStream(callCtx, &grpc.StreamDesc{ServerStreams: true}, service+method)
	if err == nil {
		err = stream.SendMsg(request)
	}
	if err == nil {
		err = stream.CloseSend()
	}
	if errors.Is(err, io.EOF) {
		err = nil // RecvMsg returns the actual status.
	}

	for err == nil {
		var response connectpb.ExecutePlanResponse
		if err = stream.RecvMsg(&response); err == nil {
			err = q.handleResponse(&response)
		}
	}

	// The stream has ended. If the query can continue, pause briefly before the caller reattaches.
	rpcStatus := status.Convert(err)
	message, _, _ := strings.Cut(rpcStatus.Message(), "\n\tat ") // Drop the Java stack trace.
	neverConnected := q.lastResponseID == ""
	timedOut := !q.unreachableSince.IsZero() && time.Since(q.unreachableSince) > reconnectTimeout

	switch {
	case q.complete:
		return nil
	case ctx.Err() != nil:
		return fmt.Errorf("wait for Spark: %w", context.Cause(ctx))
	case errors.Is(err, io.EOF): // The server closes every stream after two minutes.
	case rpcStatus.Code() != codes.Unavailable:
		return fmt.Errorf("run Spark query: %s", strings.TrimRight(message, "\n ."))
	case neverConnected || timedOut:
		return fmt.Errorf("connect to Spark at %s: %s", q.conn.Target(), message)
	case q.unreachableSince.IsZero():
		q.unreachableSince = time.Now()
	}

	select {
	case <-ctx.Done():
	case <-time.After(time.Second):
	}
	return nil
}

func (q *query) handleResponse(response *connectpb.ExecutePlanResponse) error {
	q.unreachableSince = time.Time{}
	q.lastResponseID = cmp.Or(response.GetResponseId(), q.lastResponseID)
	if response.GetResultComplete() != nil {
		q.complete = true
	}

	if stages := response.GetExecutionProgress().GetStages(); len(stages) > 0 {
		latest := stages[len(stages)-1]
		q.progress(int(latest.GetNumCompletedTasks()), int(latest.GetNumTasks()))
	}

	if batch := response.GetArrowBatch().GetData(); len(batch) > 0 {
		return q.appendRows(batch)
	}
	return nil
}

// appendRows appends the first column of an Arrow IPC stream to the result.
func (q *query) appendRows(batch []byte) error {
	reader, err := ipc.NewReader(bytes.NewReader(batch))
	if err != nil {
		return fmt.Errorf("read rows: %w", err)
	}
	defer reader.Release()

	for reader.Next() && reader.Schema().NumFields() > 0 {
		column := reader.RecordBatch().Column(0)
		for i := range column.Len() {
			q.rows = append(q.rows, column.ValueStr(i))
		}
	}
	if err := reader.Err(); err != nil {
		return fmt.Errorf("read rows: %w", err)
	}
	return nil
}

// release cancels the query if it is still running, frees its server state and closes the
// connection. Errors are ignored because the server cleans up abandoned queries itself.
func (q *query) release(ctx context.Context) {
	ctx, cancel := context.WithTimeout(metadata.NewOutgoingContext(context.WithoutCancel(ctx), q.headers), releaseTimeout)
	defer cancel()

	_ = q.conn.Invoke(ctx, service+"ReleaseExecute", &connectpb.ReleaseExecuteRequest{
		SessionId: q.sessionID, UserContext: q.user, OperationId: q.operationID,
		ReleaseAll: &connectpb.ReleaseExecuteRequest_ReleaseAll{},
	}, &connectpb.ReleaseExecuteResponse{})

	// The session of a canceled query expires on the server after an hour.
	if q.complete {
		request := &connectpb.ReleaseSessionRequest{SessionId: q.sessionID, UserContext: q.user}
		_ = q.conn.Invoke(ctx, service+"ReleaseSession", request, &connectpb.ReleaseSessionResponse{})
	}
	_ = q.conn.Close()
}

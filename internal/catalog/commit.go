package catalog

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	icecat "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"
	"github.com/aws/smithy-go"

	"compactor/internal/iceberg/tablename"
	"compactor/internal/redact"
)

// Outcome is the result of a commit attempt, as far as the client can tell.
type Outcome int

// Commit outcomes. The zero value is Unknown.
const (
	Unknown   Outcome = iota // may have been applied, or may be applied later
	Committed                // applied
	Rejected                 // definitely not applied
	Conflict                 // the catalog reported a concurrent change to the table
)

// String returns the outcome as one lowercase word.
func (o Outcome) String() string {
	return [...]string{"unknown", "committed", "rejected", "conflict"}[o]
}

// CommitError is the type of every error returned by CommitTable.
type CommitError struct {
	Ident   table.Identifier
	Outcome Outcome
	Status  int  // HTTP status of the response; 0 if there was none
	Sent    bool // whether the request may have reached the server or database
	Err     error

	RetryAfter time.Duration // from the Retry-After header; 0 if there was none
}

// Error returns the table name, the outcome and the cause.
func (e *CommitError) Error() string {
	detail := e.Outcome.String()
	switch {
	case e.Status != 0:
		detail += fmt.Sprintf(", HTTP status %d", e.Status)
	case !e.Sent:
		detail += ", not sent"
	}
	return fmt.Sprintf("commit table %s (%s): %v", tablename.String(e.Ident), detail, redact.Error(e.Err))
}

// Unwrap returns the cause.
func (e *CommitError) Unwrap() error { return e.Err }

// CommitTable sends requirements and updates in exactly one request, bounded by ctx's deadline, and
// never repeats it. Every error is a *CommitError. After an Unknown outcome, retrying is unsafe until
// the caller has reloaded the table and resolved the outcome.
func (c *Catalog) CommitTable(
	ctx context.Context, ident table.Identifier, reqs []table.Requirement, updates []table.Update,
) (table.Metadata, string, error) {
	a := &commitAttempt{ident: ident}
	if ctx.Err() != nil {
		return nil, "", &CommitError{Ident: ident, Outcome: Rejected, Err: context.Cause(ctx)}
	}

	meta, location, err := c.sendCommit(ctx, a, ident, reqs, updates)
	if err == nil {
		return meta, location, nil
	}

	ce := &CommitError{Ident: ident, Status: int(a.status.Load()), Sent: a.sent.Load(), Err: err}
	ce.RetryAfter = time.Duration(a.retryAfter.Load())
	ce.Outcome = c.classify(ce)
	return nil, "", ce
}

// CheckWritable returns an error if Open found that the catalog rejects all commits. It performs no I/O.
func (c *Catalog) CheckWritable() error { return c.readOnly }

// CanCommit returns an error if every commit to the table is bound to fail, so that callers can
// skip the work that precedes a commit. It performs no I/O.
func (c *Catalog) CanCommit(tbl *table.Table) error {
	if c.metastore == nil {
		return nil
	}
	_, err := nextMetadataLocation(tbl.Metadata(), tbl.MetadataLocation())
	return err
}

func (c *Catalog) classify(e *CommitError) Outcome {
	switch c.settings.Type {
	case TypeREST:
		return classifyREST(e)
	case TypeGlue:
		return classifyGlue(e)
	}
	if outcome := classifyLocal(e.Err); outcome != Unknown || e.Sent {
		return outcome
	}
	return Rejected
}

// classifyREST uses the HTTP status that the transport recorded. iceberg-go's error loses the status
// when a gateway responds with its own error page.
func classifyREST(e *CommitError) Outcome {
	switch e.Status {
	case http.StatusBadRequest, http.StatusUnauthorized, http.StatusForbidden, http.StatusNotFound, http.StatusMethodNotAllowed,
		http.StatusNotAcceptable, http.StatusRequestEntityTooLarge, http.StatusUnsupportedMediaType, http.StatusUnprocessableEntity:
		return Rejected
	case http.StatusConflict:
		return Conflict
	case 0:
		if !e.Sent {
			return Rejected
		}
	}
	return Unknown
}

// classifyGlue treats only known, final error codes as rejections. Glue returns status 400 for almost
// every error, including some timeouts.
func classifyGlue(e *CommitError) Outcome {
	if outcome := classifyLocal(e.Err); outcome != Unknown {
		return outcome
	}
	if !e.Sent {
		return Rejected
	}

	if api, ok := errors.AsType[smithy.APIError](e.Err); ok {
		switch api.ErrorCode() {
		case "AccessDeniedException", "EntityNotFoundException", "InvalidInputException", "ValidationException",
			"UnrecognizedClientException", "InvalidSignatureException", "ExpiredTokenException", "IncompleteSignatureException":
			return Rejected
		}
	}
	return Unknown
}

// classifyLocal classifies the errors of catalogs whose requirements are checked by the client.
// iceberg-go has no error type for a failed requirement, so the message is matched.
func classifyLocal(err error) Outcome {
	if errors.Is(err, table.ErrCommitFailed) || errors.Is(err, table.ErrCommitDiverged) ||
		strings.HasPrefix(strings.ToLower(err.Error()), "requirement failed") {
		return Conflict
	}
	if errors.Is(err, icecat.ErrNoSuchNamespace) || isSQLiteRejection(err) || isPostgresRejection(err) || isHiveRejection(err) {
		return Rejected
	}
	return Unknown
}

// Classify returns the outcome of a commit that returned err. It returns Committed for nil, and
// Unknown for an error that does not wrap a *CommitError.
func Classify(err error) Outcome {
	var ce *CommitError
	switch {
	case err == nil:
		return Committed
	case errors.As(err, &ce):
		return ce.Outcome
	}
	return Unknown
}

// commitAttempt tracks the single request of a commit.
type commitAttempt struct {
	ident   table.Identifier // not URL-escaped
	started atomic.Bool
	sent    atomic.Bool
	status  atomic.Int32

	retryAfter atomic.Int64 // a time.Duration
}

type attemptKey struct{}

func withAttempt(ctx context.Context, a *commitAttempt) context.Context {
	return context.WithValue(ctx, attemptKey{}, a)
}

func attemptFrom(ctx context.Context) *commitAttempt {
	a, _ := ctx.Value(attemptKey{}).(*commitAttempt)
	return a
}

// errSecondRequest blocks any attempt to resend a commit.
var errSecondRequest = errors.New("blocked a second request for the same commit attempt")

// sendCommit sends a commit within the catalog's timeout. If ctx is done before the request starts,
// for example during a token fetch, the request is blocked permanently and the commit cannot apply.
// Once the request has started, it observes ctx itself and sendCommit waits for it.
func (c *Catalog) sendCommit(
	ctx context.Context, a *commitAttempt, ident table.Identifier, reqs []table.Requirement, updates []table.Update,
) (table.Metadata, string, error) {
	if c.metastore != nil {
		return c.commitToMetastore(ctx, a, reqs, updates)
	}

	ctx, cancel := c.withTimeout(ctx)
	defer cancel()

	var meta table.Metadata
	var location string
	var err error
	done := make(chan struct{})
	go func() {
		defer close(done)
		meta, location, err = c.client.CommitTable(c.Context(withAttempt(ctx, a)), c.escapeIdentifier(ident), reqs, updates)
	}()

	select {
	case <-done:
	case <-ctx.Done():
		// Setting the flag first makes commitOnce block the request if the goroutine gets that far.
		alreadyStarted := a.started.Swap(true)
		if !alreadyStarted {
			return nil, "", context.Cause(ctx)
		}
		<-done
	}
	return meta, location, err //nolint:wrapcheck // CommitTable wraps the error.
}

package catalog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/redact"
	"compactor/internal/store"
	"compactor/internal/tablename"
)

// Outcome is the result of a commit attempt, as far as the client can tell.
type Outcome int

// Commit outcomes. The zero value is Unknown.
const (
	Unknown   Outcome = iota // may have been applied, or may be applied later
	Committed                // applied
	Rejected                 // not sent, or denied; an HTTP status can still follow a swap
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
	// HasNewToken is true if the catalog did not accept the request's token, and the next request gets another.
	HasNewToken bool
}

// Error returns the table name, the outcome and the cause.
func (e *CommitError) Error() string {
	detail := e.Outcome.String()
	if e.Throttled() {
		detail = "throttled"
	}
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

// Throttled reports whether the catalog asked the client to send the commit again later. The outcome
// is still Unknown, because a gateway may throttle a request that it has already forwarded.
func (e *CommitError) Throttled() bool {
	return e.Status == http.StatusTooManyRequests || (e.Status == http.StatusServiceUnavailable && e.RetryAfter > 0)
}

// ErrInvalidUpdates means that a commit meets its requirements, but its updates do not apply to the
// table's latest metadata. For example, a commit to another branch has taken its sequence number.
// A REST catalog responds with status 400 or 409 instead.
var ErrInvalidUpdates = errors.New("cannot apply updates")

// CommitTable sends requirements and updates in exactly one request, bounded by ctx's deadline, and
// never repeats it. Every error is a *CommitError. After an Unknown outcome, retrying is unsafe until
// the caller has reloaded the table and resolved the outcome.
func (c *Catalog) CommitTable(
	ctx context.Context, ident table.Identifier, reqs []table.Requirement, updates []table.Update,
) (table.Metadata, string, error) {
	a := &Attempt{Ident: ident}
	if ctx.Err() != nil {
		return nil, "", &CommitError{Ident: ident, Outcome: Rejected, Err: context.Cause(ctx)}
	}

	meta, location, err := c.backend.CommitTable(ctx, a, reqs, updates)
	if err == nil {
		return meta, location, nil
	}

	return nil, "", c.commitError(a, err)
}

func (c *Catalog) commitError(a *Attempt, err error) *CommitError {
	ce := &CommitError{Ident: a.Ident, Status: int(a.Status.Load()), Sent: a.Sent.Load(), Err: err}
	ce.RetryAfter = time.Duration(a.RetryAfter.Load())
	ce.HasNewToken = a.HasNewToken.Load()
	ce.Outcome = c.backend.Classify(ce)
	if ce.Status == 0 && store.CannotConnect(err) && IsUnavailable(ce) {
		ce.Err = c.addAdvice(err)
	}
	return ce
}

// CheckWritable returns an error if Open found that the catalog rejects all commits. It performs no I/O.
func (c *Catalog) CheckWritable() error {
	if checker, ok := c.backend.(WritableChecker); ok {
		return checker.CheckWritable()
	}
	return nil
}

// CheckAtomicCommits returns an error unless the catalog can swap the table's metadata location
// atomically. Only a Hive Metastore may be unable to. The check changes nothing.
func (c *Catalog) CheckAtomicCommits(ctx context.Context, ident table.Identifier) error {
	checker, ok := c.backend.(AtomicityChecker)
	if !ok {
		return nil
	}
	return c.outage.read(ctx, "entry "+tablename.String(ident), func() error {
		return MarkOutage(c.backend, checker.CheckAtomicCommits(ctx, ident))
	}, c.probe)
}

// CanCommit returns an error if every commit to the table is bound to fail, so that callers can
// skip the work that precedes a commit. It performs no I/O.
func (c *Catalog) CanCommit(tbl *table.Table) error {
	return cmp.Or(c.CheckPlain(tbl.Identifier()), c.backend.CanCommit(tbl))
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

// Attempt tracks the single request of a commit. The Backend fills it in.
type Attempt struct {
	Ident table.Identifier

	// Started is set by whoever first starts or forbids the request.
	Started atomic.Bool
	// Sent must be set before the catalog can receive the request. Without it, a failure is Rejected.
	Sent atomic.Bool

	Status     atomic.Int32 // HTTP status of the response, if any
	RetryAfter atomic.Int64 // its Retry-After header, as a time.Duration

	HasNewToken atomic.Bool // see CommitError
}

package rest

import (
	"context"
	"errors"
	"net/http"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog"
	"compactor/internal/catalog/httpapi"
	"compactor/internal/parallel"
)

// CanCommit returns nil, because only the server knows what it accepts.
func (b *backend) CanCommit(*table.Table) error { return nil }

// CommitTable sends a commit within the catalog's timeout. If ctx is done before the request starts,
// for example during a token fetch, the request is blocked permanently and the commit cannot apply.
// Once the request has started, it observes ctx itself and CommitTable waits for it.
func (b *backend) CommitTable(ctx context.Context, a *catalog.Attempt, reqs []table.Requirement, updates []table.Update) (table.Metadata, string, error) {
	ctx, cancel := b.WithTimeout(ctx)
	defer cancel()

	var meta table.Metadata
	var location string
	var err error
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer parallel.Recover(&err)
		meta, location, err = b.client.CommitTable(httpapi.WithAttempt(ctx, a), escapeIdentifier(a.Ident), reqs, updates)
	}()

	select {
	case <-done:
	case <-ctx.Done():
		// Setting the flag first makes SendCommit block the request if the goroutine gets that far.
		alreadyStarted := a.Started.Swap(true)
		if !alreadyStarted {
			return nil, "", context.Cause(ctx)
		}
		<-done
	}
	return meta, location, err //nolint:wrapcheck // The caller wraps the error.
}

// Classify uses the HTTP status that the transport recorded. iceberg-go's error loses the status
// when a gateway responds with its own error page.
func (b *backend) Classify(e *catalog.CommitError) catalog.Outcome {
	if errors.Is(e.Err, catalog.ErrNotOverwritten) { // A registration has no requirements, so its 409 is no conflict.
		return catalog.Rejected
	}

	switch e.Status {
	case http.StatusBadRequest, http.StatusUnauthorized, http.StatusForbidden, http.StatusNotFound, http.StatusMethodNotAllowed,
		http.StatusNotAcceptable, http.StatusRequestEntityTooLarge, http.StatusUnsupportedMediaType, http.StatusUnprocessableEntity:
		return catalog.Rejected
	case http.StatusConflict:
		return catalog.Conflict
	case 0:
		if !e.Sent && errors.Is(e.Err, table.ErrCommitFailed) {
			return catalog.Conflict
		}
		if !e.Sent {
			return catalog.Rejected
		}
	}
	return catalog.Unknown
}

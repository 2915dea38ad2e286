package metastore

import (
	"context"
	"errors"
	"io"
	"testing"

	"github.com/apache/iceberg-go/table"
	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
)

var errDenied = errors.New("denied")

// denyingPointers is a metastore whose only definite rejection is errDenied.
type denyingPointers struct{ Pointers }

func (denyingPointers) IsRejection(err error) bool { return errors.Is(err, errDenied) }

func TestOutcomeOf_IsUnknownWithoutProof(t *testing.T) {
	for _, c := range []struct {
		err  error
		sent bool
		want catalog.Outcome
	}{
		{io.ErrUnexpectedEOF, true, catalog.Unknown},
		{context.DeadlineExceeded, true, catalog.Unknown},
		{io.ErrUnexpectedEOF, false, catalog.Rejected},
		{errDenied, true, catalog.Rejected},
		{table.ErrCommitFailed, true, catalog.Conflict},
		{table.AssertTableUUID(uuid.New()).Validate(nil), false, catalog.Conflict},
	} {
		require.Equal(t, c.want, OutcomeOf(c.err, c.sent, denyingPointers{}), "%v, sent: %t", c.err, c.sent)
	}
}

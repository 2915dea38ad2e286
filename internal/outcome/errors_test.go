package outcome

import (
	"context"
	"errors"
	"fmt"
	"io"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestWithClass_SingleLineMessage(t *testing.T) {
	signal := errors.New("received terminated")
	for name, c := range map[string]struct {
		err  error
		want string
	}{
		"canceled work":            {WithClass(ErrStopped, signal, fmt.Errorf("read x: %w", context.Canceled)), "stopped: received terminated"},
		"repeated cause":           {WithClass(ErrClaimLost, signal, fmt.Errorf("round 1: %w", signal)), "claim lost: received terminated"},
		"another failure":          {WithClass(ErrStopped, signal, io.ErrUnexpectedEOF), "stopped: received terminated: unexpected EOF"},
		"without a cause":          {WithClass(ErrPartial, nil, errors.Join(io.EOF, io.ErrClosedPipe)), "partly done: EOF; io: read/write on closed pipe"},
		"canceled without a cause": {WithClass(ErrPartial, nil, context.Canceled), "partly done: context canceled"},
		"class only":               {WithClass(errors.Join(io.EOF, signal), nil, nil), "EOF; received terminated"},
	} {
		require.EqualError(t, c.err, c.want, name)
	}

	err := WithClass(ErrStopped, signal, fmt.Errorf("read x: %w", context.Canceled))
	for _, target := range []error{ErrStopped, signal, context.Canceled} {
		require.ErrorIs(t, err, target, "errors omitted from the message are still wrapped")
	}
	require.NotErrorIs(t, err, ErrClaimLost)
}

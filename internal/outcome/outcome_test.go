package outcome

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestMostSevere_DeterminesExitCode(t *testing.T) {
	t.Parallel()
	partial, integrity, held := ErrPartial, ErrIntegrity, ErrClaimHeld
	plain := errors.New("unreachable")

	require.NoError(t, MostSevere(nil, nil))
	require.Equal(t, 1, Of(MostSevere(partial, plain, nil)).ExitCode)
	require.Equal(t, 10, Of(MostSevere(partial, held, plain)).ExitCode)
	require.Equal(t, 12, Of(MostSevere(held, integrity, ErrAmbiguous)).ExitCode)
}

func TestOf_ClassifiesErrors(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		err       error
		status    Status
		code      int
		endsTable bool
	}{
		{nil, Done, 0, false},
		{io.EOF, Failed, 1, false},
		{Usagef("bad flag: %w", ErrSkipped), Failed, 2, false},
		{fmt.Errorf("round 1: %w", ErrPartial), Partial, 3, false},
		{ErrClaimHeld, Held, 10, true},
		{WithClass(ErrStopped, Signal(syscall.SIGINT), ErrPartial), Stopped, 130, true},
		{WithClass(ErrStopped, Signal(syscall.SIGTERM), ErrAmbiguous), Ambiguous, 5, true},
	} {
		class := Of(c.err)
		require.Equal(t, []any{c.status, c.code, c.endsTable}, []any{class.Status, class.ExitCode, EndsTable(c.err)}, c.err)
	}
}

func TestClasses_AreConsistent(t *testing.T) {
	t.Parallel()
	require.Len(t, slices.Compact(slices.Sorted(slices.Values(Statuses()))), len(Statuses()), "the classes of a status are adjacent")

	meanings := map[int]int{}
	for _, c := range ExitCodes() {
		meanings[c.ExitCode]++
	}
	for _, c := range classes() {
		require.Equal(t, 1, meanings[c.ExitCode], "meanings of exit code %d", c.ExitCode)
	}
}

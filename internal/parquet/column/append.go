package column

import (
	"context"
	"sync/atomic"

	"compactor/internal/parallel"
)

// pageRun is the data pages [from, to) of an input.
type pageRun struct {
	in       Input
	from, to int
}

func (in Input) allPages() pageRun {
	if in.Source == nil {
		return pageRun{in: in}
	}
	return pageRun{in: in, to: len(in.Source.pageRows)}
}

// appendRuns divides an input before each selected page that does not need the dictionary.
func appendRuns(runs []pageRun, in Input) []pageRun {
	rest := in.allPages()
	for n := 1; n < rest.to; n++ {
		if rows := in.Source.pageRows[n]; !in.Source.Chunk.Pages[n].Encoding().IsDictionary() && in.Rows.count(rows.from, rows.to) > 0 {
			runs = append(runs, pageRun{in, rest.from, n})
			rest.from = n
		}
	}
	return append(runs, rest)
}

// Append decodes the selected rows of an input and appends them. It returns ErrTooLarge before
// Size exceeds maxBytes. After an error the vector must be discarded or truncated.
func (v *Vector) Append(in Input, o Options, maxBytes int64) error {
	release := o.reservePages(decodingBytes(in))
	defer release()

	var room atomic.Int64
	room.Store(maxBytes - v.Size())
	return v.appendRun(in.allPages(), o, &room, func() error { return nil })
}

// AppendAll is like Append for consecutive inputs, and decodes up to the given number of pages concurrently. It
// subtracts its growth from room, which several vectors may share, and fails before that becomes negative.
func (v *Vector) AppendAll(ctx context.Context, inputs []Input, o Options, workers int, room *atomic.Int64) error {
	var runs []pageRun
	for _, in := range inputs {
		if workers == 1 {
			runs = append(runs, in.allPages())
		} else {
			runs = appendRuns(runs, in)
		}
	}

	// A large page counts as several.
	largest := decodingBytes(inputs...)
	workers = int(int64(workers) * ordinaryPageBytes / max(largest, ordinaryPageBytes))
	release := o.reservePages(largest)
	defer release()

	return parallel.InOrder(ctx, workers, runs, func(_ context.Context, run pageRun, awaitTurn func() error) error {
		return v.appendRun(run, o, room, awaitTurn)
	})
}

// appendRun does not use v until awaitTurn has succeeded.
func (v *Vector) appendRun(run pageRun, o Options, room *atomic.Int64, awaitTurn func() error) error {
	scratch := o.Buffers.get()
	defer o.Buffers.put(scratch)

	// The vector must neither keep the input's bytes reachable, nor offer this run's dictionary to the next.
	hasTurn := false
	defer func() {
		if hasTurn {
			v.dictionary = nil
		}
	}()

	return run.in.annotate(scratch.decoder.decodeRun(v.desc, run, o, func(page *Vector) error {
		if err := awaitTurn(); err != nil {
			return err
		}
		hasTurn = true

		before := v.Size()
		err := v.append(page, &scratch.used, before+room.Load())
		room.Add(before - v.Size())
		return err
	}))
}

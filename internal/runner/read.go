package runner

import (
	"context"
	"errors"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/store"
	"compactor/internal/tablename"
)

// Allowance is the memory with which one table is read.
type Allowance struct {
	Memory  int64 // in bytes
	IsAlone bool  // no other table is being read, so Memory is the whole budget
}

// Reading is the result of reading one table, or the failure to list a namespace.
type Reading[T any] struct {
	Name  string
	Value T
	Err   error
	// Omission is not nil if Err is no failure, because the command leaves the table out.
	Omission *Omission
}

// ReadTables calls read for the chosen tables, many at a time, for a command that changes nothing. If read fails with
// store.ErrReadLimit, ReadTables calls it again for that table alone. The result has the namespaces that could not be
// listed, and then the tables in the order of s.
func (r *Runner) ReadTables[T any](ctx context.Context, s Selection, read func(context.Context, table.Identifier, Allowance) (T, error)) []Reading[T] {
	tables := make([]Reading[T], len(s.Chosen))
	r.Progress.SetTables(len(tables))

	sharing := r.Budget.ShareForReading(len(tables))
	r.Index.Concurrency = sharing.Tables // The other tables wait while a search loads the catalog.
	sharing.ForEach(ctx, len(tables), nil, func(i int, isAlone bool) (isDone bool) {
		allowance := Allowance{Memory: sharing.Memory, IsAlone: isAlone}
		if isAlone {
			allowance.Memory = r.Budget.Memory
		}
		ident := s.Chosen[i]
		value, err := read(ctx, ident, allowance)
		if !isAlone && errors.Is(err, store.ErrReadLimit) {
			return false
		}

		tables[i] = Reading[T]{Name: tablename.String(ident), Value: value, Err: err, Omission: r.omissionOf(ctx, s, ident, err)}
		r.Progress.NextTable()
		return true
	})

	var unlisted []Reading[T]
	for _, failure := range s.Failures {
		unlisted = append(unlisted, Reading[T]{Name: failure.Name, Err: failure.Err})
	}
	return append(unlisted, tables...)
}

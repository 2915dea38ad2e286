package gc

import (
	"context"
	"fmt"

	"compactor/internal/outcome"
	"compactor/internal/ownership"
	"compactor/internal/store"
)

// guestFiles knows the files of the other tables that write to a table's location, such as a renamed table whose
// files its successor has imported. It reads a table only once it is asked about a file in that table's directories.
type guestFiles struct {
	guests []ownership.Guest
	refs   *references
	read   map[string]error // by table name
}

func newGuestFiles(guests []ownership.Guest) *guestFiles {
	return &guestFiles{guests: guests, refs: newReferences(nil), read: map[string]error{}}
}

// contains reports whether another table references path.
func (g *guestFiles) contains(ctx context.Context, path string) (bool, error) {
	for _, guest := range g.guests {
		if !store.IsInDirectory(path, guest.Dir) {
			continue
		}
		if _, isRead := g.read[guest.Name]; !isRead {
			other, err := guest.Load(ctx)
			if err == nil {
				err = g.refs.load(ctx, other)
			}
			g.read[guest.Name] = err
		}
		if err := g.read[guest.Name]; err != nil { // It is not wrapped, because its class says nothing about this table.
			return false, fmt.Errorf("read references of %s, which also stores files in %s: %s", guest.Name, guest.Dir, outcome.OneLine(err))
		}
	}
	return g.refs.contains(path), nil
}

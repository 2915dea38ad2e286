package gc

import (
	"context"
	"fmt"

	"compactor/internal/catalog/ownership"
	"compactor/internal/outcome"
	"compactor/internal/store"
	"compactor/internal/store/tablepath"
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
		if !store.MayBeInDirectory(path, guest.Dir) {
			continue
		}
		if err := g.load(ctx, guest); err != nil {
			return false, err
		}
	}
	return g.refs.contains(path), nil
}

// checkOrphans returns ErrSkipped if an orphan is in a directory that another table writes to. For a lookalike,
// only a reference to the orphan shows that.
func (g *guestFiles) checkOrphans(ctx context.Context, orphans *fileQueue) error {
	for _, guest := range g.guests {
		for orphan := range orphans.all {
			if !store.MayBeInDirectory(orphan.Path, guest.Dir) {
				continue
			}
			if !guest.IsLookalike {
				return ownership.SharedLocationError(guest.Name, guest.Dir)
			}
			if err := g.load(ctx, guest); err != nil {
				return err
			}
			if g.refs.contains(orphan.Path) {
				return ownership.SharedLocationError(guest.Name, tablepath.Parent(orphan.Path))
			}
		}
	}
	return nil
}

// load reads the references of a table once.
func (g *guestFiles) load(ctx context.Context, guest ownership.Guest) error {
	if _, isRead := g.read[guest.Name]; !isRead {
		other, err := guest.Load(ctx)
		if err == nil {
			err = g.refs.load(ctx, other)
		}
		g.read[guest.Name] = err
	}
	if err := g.read[guest.Name]; err != nil { // It is not wrapped, because its class says nothing about this table.
		return fmt.Errorf("read references of %s, which also stores files in %s: %s", guest.Name, guest.Dir, outcome.OneLine(err))
	}
	return nil
}

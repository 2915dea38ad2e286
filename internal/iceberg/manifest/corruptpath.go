package manifest

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strconv"

	icebergio "github.com/apache/iceberg-go/io"

	"compactor/internal/parallel"
)

// ErrCorruptPath means that a manifest references a missing file whose path differs in one byte from
// the path of another file.
var ErrCorruptPath = errors.New("a manifest is corrupt")

// CheckCorruptPaths guards against deleting a file that appears unreferenced only because a byte
// of its path is corrupt in a manifest. It checks the existence of every live path that differs in
// exactly one byte from an unreferenced path. If such a file is missing, the error wraps
// ErrCorruptPath and names both paths.
func CheckCorruptPaths(ctx context.Context, storage icebergio.IO, live, unreferenced []string) error {
	var pairs [][2]string
	for _, subgroup := range groupPaths(live, unreferenced, func(name string) string { return strconv.Itoa(len(name)) }) {
		pairs = append(pairs, oneByteApart(subgroup, 0, len(subgroup.live[0]))...)
	}

	// Check each live path once.
	seen := make(map[string]bool)
	pairs = slices.DeleteFunc(pairs, func(pair [2]string) bool {
		duplicate := seen[pair[0]]
		seen[pair[0]] = true
		return duplicate
	})

	return parallel.ForEach(ctx, parallel.Requests, pairs, func(_ context.Context, _ int, pair [2]string) error {
		found, err := exists(storage, pair[0])
		if found || err != nil {
			return err
		}
		return fmt.Errorf("data file %s does not exist, and its path differs in one byte from %s: %w", pair[0], pair[1], ErrCorruptPath)
	})
}

func exists(storage icebergio.IO, path string) (bool, error) {
	var err error
	if s, ok := storage.(icebergio.StatIO); ok {
		_, err = s.Stat(path)
	} else {
		var f icebergio.File
		if f, err = storage.Open(path); err == nil {
			err = f.Close()
		}
	}
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("check whether data file exists: %w", err)
	}
	return true, nil
}

// pathGroup holds the live and unreferenced paths that have a key in common.
type pathGroup struct{ live, unreferenced []string }

// groupPaths groups paths by key and returns the groups that contain both kinds of path.
func groupPaths(live, unreferenced []string, key func(string) string) []pathGroup {
	groups := make(map[string]*pathGroup)
	for _, name := range unreferenced {
		k := key(name)
		if groups[k] == nil {
			groups[k] = new(pathGroup)
		}
		groups[k].unreferenced = append(groups[k].unreferenced, name)
	}
	for _, name := range live {
		if g := groups[key(name)]; g != nil {
			g.live = append(g.live, name)
		}
	}

	var out []pathGroup
	for _, g := range groups {
		if len(g.live) > 0 {
			out = append(out, *g)
		}
	}
	return out
}

// oneByteApart returns pairs of a live path and an unreferenced path that differ in exactly one
// byte. The paths must be distinct, of equal length, and identical outside the range [from, to).
func oneByteApart(group pathGroup, from, to int) (pairs [][2]string) {
	if to-from == 1 {
		for _, name := range group.live {
			pairs = append(pairs, [2]string{name, group.unreferenced[0]})
		}
		return pairs
	}

	// Paths that differ in one byte are equal in one half of the range. Group them by each half
	// and search the other half.
	mid := (from + to) / 2
	for _, part := range [][4]int{{from, mid, mid, to}, {mid, to, from, mid}} {
		for _, subgroup := range groupPaths(group.live, group.unreferenced, func(name string) string { return name[part[0]:part[1]] }) {
			pairs = append(pairs, oneByteApart(subgroup, part[2], part[3])...)
		}
	}
	return pairs
}

// Package nosubstrait keeps iceberg-go from parsing Substrait's catalog of functions at every start, which takes longer than
// the rest of the start. Only iceberg-go's row filters need that catalog. compactor uses none, and a lint rule keeps it so.
//
// Import the package for its side effect, and only in package main, because other programs may filter rows. A replace
// directive could do the same, but it would rule out "go install", or else compile most packages twice.
package nosubstrait

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	_ "unsafe" // for go:linkname

	"github.com/substrait-io/substrait-go/v8/extensions"
)

//go:linkname loadCatalog github.com/substrait-io/substrait-go/v8/extensions.getDefaultCollectionOnce
var loadCatalog func() (*extensions.Collection, error)

// Go initializes the packages that are ready in the order of their paths, so this precedes iceberg-go's first call.
func init() {
	// The tests of package main filter rows. They also run their own binary as compactor, but then pass no test flag.
	isTestFlag := func(arg string) bool { return strings.HasPrefix(arg, "-test.") }
	if testing.Testing() && slices.ContainsFunc(os.Args, isTestFlag) {
		return
	}

	loadCatalog = sync.OnceValues(loadEmptyCatalog)
}

// loadEmptyCatalog loads a file without functions, because a Collection is unusable until it has loaded one.
func loadEmptyCatalog() (*extensions.Collection, error) {
	const name = "extension:compactor:empty"
	catalog := new(extensions.Collection)
	if err := catalog.Load(name, strings.NewReader("urn: "+name)); err != nil {
		return nil, fmt.Errorf("load an empty Substrait catalog: %w", err)
	}
	return catalog, nil
}

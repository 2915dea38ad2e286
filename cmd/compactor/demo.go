package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	icebergcatalog "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"
	"github.com/dustin/go-humanize"
	"github.com/rs/zerolog"
	"github.com/urfave/cli/v2"

	"compactor/cmd/compactor/internal/cmdline"
	"compactor/cmd/compactor/internal/session"
	"compactor/internal/catalog"
	"compactor/internal/catalog/registry"
	"compactor/internal/catalog/sql"
	"compactor/internal/demo"
	"compactor/internal/outcome"
	"compactor/internal/textfmt"
	"compactor/pkg/maintenance"
)

func demoCommand(env cmdline.Env) *cli.Command {
	return &cli.Command{
		Name:      "demo",
		ArgsUsage: cmdline.NoArguments,
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "dir", Usage: "create the demo in `DIR`, replacing any earlier demo", Value: "compactor-demo"},
		},
		Action: func(c *cli.Context) error { return runDemo(c.Context, isolateEnv(env), c.String("dir")) },
	}
}

// isolateEnv hides the files and variables that configure catalogs, object stores and databases,
// so that the demo cannot touch anything outside its directory.
func isolateEnv(env cmdline.Env) cmdline.Env {
	outer := env.Getenv
	env.Environ = nil
	env.WorkDir = ""
	env.Getenv = func(name string) (string, bool) {
		if name == "NO_COLOR" || name == "TERM" || name == "GOMEMLIMIT" {
			return outer(name)
		}
		return "", false
	}
	return env
}

// runDemo builds a fragmented table and runs maintenance on it. It fails if the rows changed.
func runDemo(ctx context.Context, env cmdline.Env, dir string) error {
	printf := func(format string, args ...any) {
		fmt.Fprintf(env.Stdout, format+"\n", args...) //nolint:errcheck // A closed stdout does not stop the demo.
	}

	abs, unlock, err := prepareDemoDir(dir)
	if err != nil {
		return err
	}
	defer unlock()

	file := filepath.Join(dir, "compactor.yaml")
	if err := errors.Join(os.WriteFile(file, []byte(demoConfig(abs)), 0o600), createDemoCatalog(ctx, filepath.Join(abs, "catalog.db"))); err != nil {
		return fmt.Errorf("write demo configuration and catalog: %w", err)
	}

	name := strings.Join(demo.Ident(), ".")
	printf("1. Creating table %s in %s", name, dir)
	printf("   %d small files in %d partitions, position deletes, a tag and %d orphan files", demo.Files, len(demo.Regions()), demo.Orphans)
	before, err := loadDemoState(ctx, env, file, true)
	if err != nil {
		return err
	}

	program := env.Args[0]
	command := []string{program, "run", "--config", file, name}
	printf("\n2. Running maintenance under the table's claim, a write lock that other writers can share")
	printf("   $ %s run -c %s %s\n", textfmt.ShellQuote(program), textfmt.ShellQuote(file), name)
	nested := env
	nested.Args = command
	if !cmdline.IsTerminal(env.Stderr) {
		nested.Args = append(nested.Args, "--log-level", "warn")
	}
	if err := run(ctx, nested); err != nil {
		return err
	}

	after, err := loadDemoState(ctx, env, file, false)
	if err != nil {
		return err
	}
	printf("\n3. Comparing the table before and after")
	if err := writeComparison(env.Stdout, before, after); err != nil {
		return err
	}
	if before.rows != after.rows {
		return fmt.Errorf("rows differ: before %s, after %s: %w", before.rows, after.rows, outcome.ErrIntegrity)
	}
	printf("\nAll %s rows are unchanged: the checksums of two full scans match.", humanize.Comma(after.rows.Rows))
	printf("\nTry next:")
	for _, args := range []string{"inspect --config " + textfmt.ShellQuote(file) + " " + name, "config show --config " + textfmt.ShellQuote(file)} {
		printf("  %s %s", textfmt.ShellQuote(program), args)
	}
	printf("  %s", listCommand(filepath.Join(dir, "warehouse")))
	return nil
}

// listCommand returns a shell command that lists the files under dir.
func listCommand(dir string) string {
	if strings.HasPrefix(dir, "-") {
		dir = "./" + dir
	}
	return "ls -R " + textfmt.ShellQuote(dir)
}

func demoConfig(dir string) string {
	return fmt.Sprintf(`# The demo keeps its catalog, warehouse and claims in one directory.
catalog:
  type: sql
  name: demo
  uri: %q
  warehouse: %q
claim:
  mode: file
  dir: %q
  realm: demo
defaults:
  expire:
    enabled: true
    older_than: 0s # For the demo only: this gives up time travel. The default is 5d.
  orphans:
    enabled: true
`, filepath.Join(dir, "catalog.db"), "file://"+filepath.Join(dir, "warehouse"), filepath.Join(dir, "claims"))
}

// createDemoCatalog creates an empty SQLite catalog. No other command creates one.
func createDemoCatalog(ctx context.Context, path string) error {
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		return fmt.Errorf("create database: %w", err)
	}
	created, err := registry.Open(ctx, catalog.Options{Catalog: catalog.Settings{Type: sql.Name, URI: path}})
	if err != nil {
		return err
	}
	return created.Close()
}

// createDemoTable creates and fills the demo table.
func createDemoTable(ctx context.Context, cat *catalog.Catalog, warehouse string) error {
	location := warehouse + "/" + strings.Join(demo.Ident(), ".db/")
	escaped := url.URL{Scheme: "file", Path: strings.TrimPrefix(location, "file://")}
	created, err := demo.Create(ctx, cat.Client(), demo.Ident(), icebergcatalog.WithLocation(escaped.String()))
	if err != nil {
		return err
	}

	// iceberg-go finds the directory only by its URL. The metadata and the catalog entry need the literal location.
	meta, err := table.UpdateTableMetadata(created.Metadata(), []table.Update{table.NewSetLocationUpdate(location)}, "")
	if err != nil {
		return fmt.Errorf("set location: %w", err)
	}
	document, err := json.Marshal(meta)
	if err != nil {
		return fmt.Errorf("encode metadata: %w", err)
	}
	file := "/metadata/" + filepath.Base(created.MetadataLocation())
	if err := os.WriteFile(escaped.Path+file, document, 0o600); err != nil {
		return fmt.Errorf("write metadata: %w", err)
	}
	if err := cat.Repoint(ctx, created.MetadataLocation(), table.New(demo.Ident(), meta, location+file, nil, nil)); err != nil {
		return err
	}
	return demo.Fill(ctx, cat, demo.Ident())
}

// demoState is the state of the demo table before or after maintenance.
type demoState struct {
	maintenance.Health
	rows    demo.Fingerprint
	orphans int
}

// loadDemoState reads the demo table, creating it first if build is true.
func loadDemoState(ctx context.Context, env cmdline.Env, file string, build bool) (state demoState, err error) {
	return state, withGlobalFlags(ctx, []string{"--config", file}, func(c *cli.Context) error {
		s, err := session.OpenWithCatalog(c, env, session.Options{LogLevel: zerolog.Disabled})
		if err != nil {
			return err
		}
		defer s.Close()

		if build {
			if err := createDemoTable(ctx, s.Runner.Catalog, s.Config.Catalog.Warehouse); err != nil {
				return fmt.Errorf("create demo table: %w", err)
			}
		}
		tgt, err := s.Runner.Load(ctx, demo.Ident())
		if err != nil {
			return err
		}
		if build {
			if err := demo.AddOrphans(tgt.Table); err != nil {
				return err
			}
		}

		if state.orphans, err = demo.CountOrphans(tgt.Table); err != nil {
			return err
		}
		if state.rows, err = demo.ComputeFingerprint(ctx, tgt.Table); err != nil {
			return fmt.Errorf("read demo table: %w", err)
		}
		rep, err := s.Maintainer().Inspect(ctx, maintenance.Tables{All: true}, maintenance.InspectOptions{})
		if err == nil {
			state.Health = rep.Tables[0]
		}
		return err
	})
}

func writeComparison(w io.Writer, before, after demoState) error {
	text := fmt.Sprintf("   %-12s  %9s  %9s\n", "", "before", "after")
	row := func(label string, format func(demoState) string) {
		text += fmt.Sprintf("   %-12s  %9s  %9s\n", label, format(before), format(after))
	}
	row("data files", func(s demoState) string { return humanize.Comma(s.DataFiles) })
	row("delete files", func(s demoState) string { return humanize.Comma(s.DeleteFiles) })
	row("snapshots", func(s demoState) string { return strconv.Itoa(s.Snapshots) })
	row("orphan files", func(s demoState) string { return strconv.Itoa(s.orphans) })
	row("rows", func(s demoState) string { return humanize.Comma(s.rows.Rows) })
	row("data size", func(s demoState) string { return humanize.IBytes(uint64(s.DataBytes)) }) //nolint:gosec // A sum of file sizes.
	return cmdline.WriteLines(w, text)
}

// demoMarker is the file that marks a directory as created by the demo and safe to replace.
const demoMarker = ".compactor-demo"

// prepareDemoDir creates dir, or empties it if it holds an earlier demo. It fails if dir holds
// anything else or is in use. The directory stays locked until unlock is called.
func prepareDemoDir(dir string) (abs string, unlock func(), err error) {
	if abs, err = filepath.Abs(dir); err != nil {
		return "", nil, fmt.Errorf("resolve directory %s: %w", dir, err)
	}

	entries, err := os.ReadDir(abs)
	marked := slices.ContainsFunc(entries, func(e os.DirEntry) bool { return e.Name() == demoMarker })
	switch {
	case len(entries) > 0 && !marked:
		return "", nil, outcome.Usagef("directory %s is not empty and was not created by the demo; choose another with --dir", dir)
	case err != nil && !errors.Is(err, os.ErrNotExist):
		return "", nil, outcome.Usagef("directory %s: %w; choose another with --dir", dir, err)
	}

	if err := os.MkdirAll(abs, 0o750); err != nil {
		return "", nil, fmt.Errorf("create directory %s: %w", dir, err)
	}
	if unlock, err = lockDemo(abs); err != nil {
		return "", nil, err
	}
	if err := resetDemoDir(abs); err != nil {
		unlock()
		return "", nil, err
	}
	return abs, unlock, nil
}

// lockDemo locks the marker file so that only one demo uses the directory at a time.
func lockDemo(dir string) (unlock func(), err error) {
	marker, err := os.OpenFile(filepath.Join(dir, demoMarker), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, fmt.Errorf("mark directory %s: %w", dir, err)
	}
	unlock = func() { _ = marker.Close() } // Nothing was written.
	if err := syscall.Flock(int(marker.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		unlock()
		if errors.Is(err, syscall.EWOULDBLOCK) {
			return nil, outcome.Usagef("another demo is running in directory %s; wait for it to finish, or choose another with --dir", dir)
		}
		return nil, fmt.Errorf("lock directory %s: %w", dir, err)
	}
	return unlock, nil
}

// resetDemoDir removes everything except the marker and creates the demo's subdirectories.
func resetDemoDir(dir string) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return fmt.Errorf("read directory %s: %w", dir, err)
	}
	for _, e := range entries {
		if e.Name() == demoMarker {
			continue
		}
		if err := os.RemoveAll(filepath.Join(dir, e.Name())); err != nil {
			return fmt.Errorf("remove earlier demo: %w", err)
		}
	}

	for _, sub := range []string{"warehouse", "claims"} {
		if err := os.MkdirAll(filepath.Join(dir, sub), 0o750); err != nil {
			return fmt.Errorf("create directory %s: %w", sub, err)
		}
	}
	return nil
}

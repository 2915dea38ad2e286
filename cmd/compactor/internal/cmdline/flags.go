package cmdline

import (
	"slices"
	"strconv"

	"github.com/urfave/cli/v2"

	"compactor/internal/outcome"
)

// GlobalFlags returns the flags that may appear before or after the command.
func GlobalFlags() []cli.Flag {
	const logging, resources = "Logging:", "Resources:"
	return slices.Concat([]cli.Flag{
		&cli.StringFlag{Name: "config", Aliases: []string{"c"}, Usage: "configuration `FILE`", DefaultText: "$COMPACTOR_CONFIG, compactor.yaml or PyIceberg's configuration"},
		DSNFlag("Catalog and storage:"),
		OutputFlag(),
		&cli.BoolFlag{Name: "verbose", Aliases: []string{"v"}, Usage: "show all tables, idle steps, details and info logs"},
		&cli.BoolFlag{Name: "quiet", Aliases: []string{"q"}, Usage: "hide progress, warnings and the text report of tables that succeed"},
		&cli.StringFlag{Name: "log-level", Category: logging, Usage: "minimum log `LEVEL`: debug, info, warn or error", DefaultText: "warn on a terminal, otherwise info"},
		&cli.StringFlag{Name: "log-format", Category: logging, Usage: "log `FORMAT`: console, json, or auto, which uses console on a terminal", DefaultText: "auto"},
		&cli.StringFlag{Name: "memory", Category: resources, Usage: "limit memory use to about `SIZE`, at least 256MiB", DefaultText: "75% of the container's or machine's memory, at most 4GiB"},
		&cli.StringFlag{Name: "temp-dir", Category: resources, Usage: "spill data that does not fit in memory to `DIR`; $COMPACTOR_TEMP_SIZE limits the space for sorts", DefaultText: "$TMPDIR or the system's temporary directory"},
		&cli.IntFlag{Name: "max-concurrent-file-group-rewrites", Category: resources, Usage: "rewrite up to `N` file groups of a table concurrently", DefaultText: "number of CPUs"},
		&cli.IntFlag{Name: "rate-limit", Category: resources, Usage: "send at most `N` requests per second to the object store, across all tables", DefaultText: "no limit"},
		&cli.StringFlag{Name: "bandwidth", Category: resources, Usage: "limit object store traffic to `SIZE` per second (1MiB or more), across all tables; ignored for local files", DefaultText: "no limit"},
	}, BuildFlags(CatalogFlags(), "Catalog and storage:"), BuildFlags(ClaimFlags(), "Claim:"))
}

// OutputFlag returns --output.
func OutputFlag() cli.Flag {
	return &cli.StringFlag{Name: "output", Aliases: []string{"o"}, Usage: "output `FORMAT`: text or json", DefaultText: OutputText}
}

// DryRunFlag returns --dry-run.
func DryRunFlag() cli.Flag {
	return &cli.BoolFlag{Name: "dry-run", Aliases: []string{"n"}, Usage: "print the plan without changing anything"}
}

// FlagContext returns the context of the command on which a flag was set, or nil if it was not set.
func FlagContext(c *cli.Context, name string) *cli.Context {
	for _, ctx := range c.Lineage() {
		if slices.Contains(ctx.LocalFlagNames(), name) {
			return ctx
		}
	}
	return nil
}

// String returns the value of a flag from any position on the command line, and whether it was set.
func String(c *cli.Context, name string) (string, bool) {
	if ctx := FlagContext(c, name); ctx != nil {
		return ctx.String(name), true
	}
	return "", false
}

// Bool returns the value of a boolean flag from any position on the command line.
func Bool(c *cli.Context, name string) bool {
	ctx := FlagContext(c, name)
	return ctx != nil && ctx.Bool(name)
}

// Int returns the value of an integer flag, or 0 if it was not set.
func Int(c *cli.Context, name string) int {
	if ctx := FlagContext(c, name); ctx != nil {
		return ctx.Int(name)
	}
	return 0
}

// FlagValues maps each flag of the command, such as "--dry-run", to its values on the command line. The slice is empty,
// but not nil, for a flag that is not set. The table arguments count as values of --table.
func FlagValues(c *cli.Context) map[string][]string {
	values := map[string][]string{}
	for _, flag := range c.Command.Flags {
		name := flag.Names()[0]
		given := []string{}
		if ctx := FlagContext(c, name); ctx != nil {
			switch flag.(type) {
			case *cli.StringSliceFlag:
				given = ctx.StringSlice(name)
			case *cli.Int64SliceFlag:
				for _, n := range ctx.Int64Slice(name) {
					given = append(given, strconv.FormatInt(n, 10))
				}
			default:
				given = []string{ctx.String(name)}
			}
		}
		values["--"+name] = given
	}

	delete(values, "--version") // COMPACTOR_VERSION names a release.
	values["--table"] = append(values["--table"], c.Args().Slice()...)
	return values
}

// Parse parses the value of a flag and reports whether the flag was set. Errors from parse must
// quote the value.
func Parse[T any](c *cli.Context, name string, parse func(string) (T, error)) (value T, set bool, err error) {
	raw, set := String(c, name)
	if !set {
		return value, false, nil
	}
	if value, err = parse(raw); err != nil {
		return value, true, outcome.Usagef("--%s: %w", name, err)
	}
	return value, true, nil
}

// DSNFlagName names a ColdFront server. Every command accepts it.
const DSNFlagName = "dsn"

// DSNFlag returns --dsn, in a section of the help.
func DSNFlag(category string) cli.Flag {
	return &cli.StringFlag{
		Name: DSNFlagName, Category: category, DefaultText: "PGHOST and related variables, if no catalog is configured",
		Usage: "read the catalog and the object store from the ColdFront server at `DSN`, and acquire claims there",
	}
}

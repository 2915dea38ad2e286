package main

import (
	"slices"

	"github.com/urfave/cli/v2"

	"compactor/internal/config"
	"compactor/internal/outcome"
	"compactor/internal/runner"
)

// globalFlags returns the flags that may appear before or after the command.
func globalFlags() []cli.Flag {
	const logging, resources = "Logging:", "Resources:"
	return slices.Concat([]cli.Flag{
		&cli.StringFlag{Name: "config", Aliases: []string{"c"}, Usage: "configuration `FILE`", DefaultText: "$COMPACTOR_CONFIG, compactor.yaml or PyIceberg's configuration"},
		coldFrontDSNFlag("Catalog and storage:"),
		outputFlag(),
		&cli.BoolFlag{Name: "verbose", Aliases: []string{"v"}, Usage: "show page counters, IDs and info logs"},
		&cli.BoolFlag{Name: "quiet", Aliases: []string{"q"}, Usage: "hide progress, warnings and the text report of tables that succeed"},
		&cli.StringFlag{Name: "log-level", Category: logging, Usage: "minimum log `LEVEL`: debug, info, warn or error", DefaultText: "warn on a terminal, otherwise info"},
		&cli.StringFlag{Name: "log-format", Category: logging, Usage: "log `FORMAT`: console, json, or auto, which uses console on a terminal", DefaultText: "auto"},
		&cli.StringFlag{Name: "memory", Category: resources, Usage: "limit memory use to about `SIZE`, at least 256MiB", DefaultText: "75% of the container's or machine's memory, at most 4GiB"},
		&cli.StringFlag{Name: "temp-dir", Category: resources, Usage: "spill data that does not fit in memory to `DIR`", DefaultText: "$TMPDIR or the system's temporary directory"},
		&cli.IntFlag{Name: "max-concurrent-file-group-rewrites", Category: resources, Usage: "rewrite up to `N` file groups of a table concurrently", DefaultText: "number of CPUs"},
		&cli.IntFlag{Name: "rate-limit", Category: resources, Usage: "send at most `N` requests per second to the object store, across all tables", DefaultText: "no limit"},
		&cli.StringFlag{Name: "bandwidth", Category: resources, Usage: "limit object store traffic to `SIZE` per second (1MiB or more), across all tables; ignored for local files", DefaultText: "no limit"},
	}, buildFlags(catalogFlags(), "Catalog and storage:"), buildFlags(claimFlags(), "Claim:"))
}

func outputFlag() cli.Flag {
	return &cli.StringFlag{Name: "output", Aliases: []string{"o"}, Usage: "output `FORMAT`: text or json", DefaultText: outputText}
}

func dryRunFlag() cli.Flag {
	return &cli.BoolFlag{Name: "dry-run", Aliases: []string{"n"}, Usage: "print the plan without changing anything"}
}

// flagContext returns the context of the command on which a flag was set, or nil if it was not set.
func flagContext(c *cli.Context, name string) *cli.Context {
	for _, ctx := range c.Lineage() {
		if slices.Contains(ctx.LocalFlagNames(), name) {
			return ctx
		}
	}
	return nil
}

// stringFlag returns the value of a flag from any position on the command line, and whether it was set.
func stringFlag(c *cli.Context, name string) (string, bool) {
	if ctx := flagContext(c, name); ctx != nil {
		return ctx.String(name), true
	}
	return "", false
}

// boolFlag returns the value of a boolean flag from any position on the command line.
func boolFlag(c *cli.Context, name string) bool {
	ctx := flagContext(c, name)
	return ctx != nil && ctx.Bool(name)
}

// intFlag returns the value of an integer flag, or 0 if it was not set.
func intFlag(c *cli.Context, name string) int {
	if ctx := flagContext(c, name); ctx != nil {
		return ctx.Int(name)
	}
	return 0
}

// parseFlag parses the value of a flag and reports whether the flag was set. Errors from parse must
// quote the value.
func parseFlag[T any](c *cli.Context, name string, parse func(string) (T, error)) (value T, set bool, err error) {
	raw, set := stringFlag(c, name)
	if !set {
		return value, false, nil
	}
	if value, err = parse(raw); err != nil {
		return value, true, outcome.Usagef("--%s: %w", name, err)
	}
	return value, true, nil
}

// loadConfig loads the configuration and applies the flags to it.
func loadConfig(c *cli.Context, env environment, opts sessionOptions) (*config.Config, error) {
	path, set := stringFlag(c, "config")
	switch {
	case !set:
		path, _ = env.getenv("COMPACTOR_CONFIG")
	case path == "":
		return nil, outcome.Usagef("--config has an empty value; specify a file or omit the flag")
	}

	settings, err := flagSettings(c, slices.Concat(catalogFlags(), claimFlags(), externalKeyFlags(), opts.keyFlags))
	if err != nil {
		return nil, err
	}
	values, names := map[string]string{}, map[string]string{}
	for _, s := range append(settings, opts.implied...) {
		values[s.Key], names[s.Key] = s.Value, s.Flag
	}

	dsn, set := stringFlag(c, dsnFlag)
	if set && dsn == "" {
		return nil, emptyFlagError(dsnFlag)
	}

	src := config.Source{
		Path: path, WorkDir: env.workDir, Env: env.getenv, Environ: env.environ, Flags: values, FlagNames: names, DSN: dsn,
		RequireColdFront: opts.catalogSource == catalogOfColdFront,
		CatalogOptional:  opts.catalogSource == catalogOptional || opts.catalogSource == catalogUnused,
	}
	if opts.catalogSource != catalogUnused {
		src.ReadColdFront = coldFrontReader(c.Context)
	}
	return runner.LoadConfig(src)
}

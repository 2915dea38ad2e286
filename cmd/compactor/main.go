// Command compactor maintains Apache Iceberg tables. It compacts data files, rewrites manifests,
// computes statistics, expires snapshots and removes orphan files. It also checks and repairs tables.
package main

import (
	"context"
	"fmt"
	"os"

	"compactor/cmd/compactor/internal/cmdline"
	_ "compactor/cmd/compactor/internal/nosubstrait"
	"compactor/internal/tablename"
)

func main() {
	ctx, stop := signalContext(context.Background())
	err := run(ctx, cmdline.Env{
		Args:   os.Args,
		Getenv: os.LookupEnv, Environ: os.Environ(), WorkDir: workingDirectory(),
		Stdin:  os.Stdin,
		Stdout: os.Stdout,
		Stderr: os.Stderr,
	})
	stop()

	if err != nil && !cmdline.WasReported(err) {
		fmt.Fprintln(os.Stderr, "compactor:", tablename.EscapeMultiline(err.Error()))
	}
	os.Exit(cmdline.ExitCode(err))
}

// workingDirectory returns the directory in which the search for a configuration starts.
func workingDirectory() string {
	dir, err := os.Getwd()
	if err != nil {
		return "."
	}
	return dir
}

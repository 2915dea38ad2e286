// Command compactor maintains Apache Iceberg tables. It compacts data files, rewrites manifests,
// computes statistics, expires snapshots and removes orphan files. It also checks and repairs tables.
package main

import (
	"context"
	"fmt"
	"os"

	"compactor/internal/tablename"
)

func main() {
	ctx, stop := signalContext(context.Background())
	err := run(ctx, environment{
		args:   os.Args,
		getenv: os.LookupEnv, environ: os.Environ(), workDir: workingDirectory(),
		stdin:  os.Stdin,
		stdout: os.Stdout,
		stderr: os.Stderr,
	})
	stop()

	if err != nil && !wasReported(err) {
		fmt.Fprintln(os.Stderr, "compactor:", tablename.EscapeMultiline(err.Error()))
	}
	os.Exit(exitCode(err))
}

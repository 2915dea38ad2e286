// Command devenv runs PostgreSQL, MinIO and the reference catalog for tests and local
// development. scripts/dev-up.sh and scripts/demo-bakery.sh call it:
//
//	devenv serve STATE OWNER      run until SIGTERM or SIGINT, or until PID OWNER exits (0 for none)
//	devenv show STATE             print the connection settings of the running servers
//	devenv exec NODES COMMAND...  run, with NODES PostgreSQL servers, until COMMAND exits
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strconv"
	"syscall"

	"compactor/internal/testing/testenv"
	"compactor/internal/textfmt"
)

func main() {
	if err := run(os.Args[1:], os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, "devenv:", err)
		os.Exit(1) //nolint:forbidigo // This is a main function.
	}
}

func run(args []string, out io.Writer) error {
	switch {
	case len(args) == 2 && args[0] == "show":
		state, err := testenv.ReadState(args[1])
		if err != nil {
			return err
		}
		return printSettings(out, args[1], state)
	case len(args) == 3 && args[0] == "serve":
		owner, err := strconv.Atoi(args[2])
		if err != nil {
			return fmt.Errorf("parse owner PID: %w", err)
		}
		ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
		defer stop()
		return testenv.Serve(ctx, args[1], owner)
	case len(args) >= 3 && args[0] == "exec":
		nodes, err := strconv.Atoi(args[1])
		if err != nil {
			return fmt.Errorf("parse number of nodes: %w", err)
		}
		ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP, syscall.SIGQUIT)
		defer stop()
		err = testenv.Exec(ctx, nodes, args[2:])
		if ctx.Err() != nil {
			return errors.New("interrupted; the servers are stopped")
		}
		return err
	default:
		return errors.New("usage: devenv serve STATE OWNER, devenv show STATE, or devenv exec NODES COMMAND")
	}
}

// printSettings prints shell exports and a matching configuration file. Secrets appear only in the
// exports, because compactor rejects them in the file.
func printSettings(out io.Writer, path string, state *testenv.State) error {
	lake := state.Lake
	_, err := fmt.Fprintf(out, `Servers are running (process %[1]d); scripts/dev-down.sh stops them.

To use them with go test:
  export %[2]s=%[3]s

PostgreSQL 15:
  psql %[4]s

To use them with compactor, export the secrets:
  export COMPACTOR_CATALOG_CREDENTIAL=%[5]s
  export COMPACTOR_STORAGE_S3_SECRET_ACCESS_KEY=%[6]s
  export COMPACTOR_CLAIM_POSTGRES=%[4]s

and save this configuration file:
  catalog:
    type: rest
    uri: %[7]s
    warehouse: %[8]s
  storage:
    s3:
      endpoint: %[9]s
      region: %[10]s
      url_style: path
      access_key_id: %[11]s
  claim:
    mode: advisory
`, state.Pid, testenv.StateVariable, textfmt.ShellQuote(path), textfmt.ShellQuote(state.PostgresDSN), textfmt.ShellQuote(lake.AccessKey+":"+lake.SecretKey), textfmt.ShellQuote(lake.SecretKey),
		lake.CatalogURI, lake.Warehouse, lake.S3Endpoint, lake.Region, lake.AccessKey)
	return err
}

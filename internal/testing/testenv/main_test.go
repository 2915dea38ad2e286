package testenv

import (
	"fmt"
	"io"
	"os"
	"testing"
)

// childVariable turns the test binary into a program that starts servers, prints their process ids
// and waits to be killed.
const childVariable = "TESTENV_CHILD"

func TestMain(m *testing.M) {
	if os.Getenv(childVariable) != "" {
		runChild()
		return
	}
	Main(m)
}

// runChild starts PostgreSQL and a lake, then blocks on stdin until the parent kills it.
func runChild() {
	postgres, err := startPostgres(PostgresOptions{})
	if err != nil {
		fmt.Println("error:", err) //nolint:forbidigo // Read by the parent.
		return
	}
	lake, err := startLake()
	if err != nil {
		fmt.Println("error:", err) //nolint:forbidigo // Read by the parent.
		return
	}
	fmt.Println(postgres.Pid(), lake.Pid(), postgres.Port, postgres.dir, lake.server.dir) //nolint:forbidigo // Read by the parent.
	_, _ = io.Copy(io.Discard, os.Stdin)
}

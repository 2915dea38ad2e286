//go:build interop && spark

package interop

import (
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
)

// spark is the Spark session that the tests share.
var spark = newSpark("local[2]")

func newSpark(master string, env ...string) *engine {
	python, jars := testenv.SparkTools()
	return &engine{script: "engines/spark.py", home: python, env: func(tb testing.TB) []string {
		return append(env, "INTEROP_JARS="+testenv.ToolPath(tb, jars), "JAVA_HOME="+testenv.Java17Home(), "SPARK_LOCAL_IP=127.0.0.1", "INTEROP_MASTER="+master,
			"INTEROP_JDBC="+testenv.ToolPath(tb, "hive-metastore"))
	}}
}

// spark runs statements in the shared Spark session. {t} stands for the table.
func (h *harness) spark(table string, statements ...string) {
	h.t.Helper()
	h.sparkIn(spark, table, statements...)
}

// sparkIn is like spark, but uses a session from newSpark.
func (h *harness) sparkIn(session *engine, table string, statements ...string) {
	h.t.Helper()
	for _, s := range statements {
		s = strings.ReplaceAll(s, "{t}", "lake."+h.table(table))
		h.run(session, fmt.Sprintf("sql(%q)", s))
	}
}

// connectAddress returns the address of an engine's Spark Connect server.
func connectAddress(t *testing.T, e *engine) string {
	t.Helper()
	var address string
	require.NoError(t, e.eval(t, "result = connect()", &address))
	return address
}

// shellCommand returns cmd as a shell command line, including its COMPACTOR_* environment variables.
func shellCommand(cmd *exec.Cmd) string {
	settings := slices.DeleteFunc(cmd.Env, func(s string) bool { return !strings.HasPrefix(s, "COMPACTOR_") })
	return strings.Join(slices.Concat([]string{"env"}, settings, cmd.Args), " ")
}

//go:build interop && spark

package interop

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/oracle"
)

// sparkStream is a Structured Streaming query that reads JSON files. It has its own JVM, so that
// the test can kill it.
type sparkStream struct {
	catalog                  map[string]string
	table, input, checkpoint string
	session                  *engine // Nil while no JVM is running.
	scratch                  string  // A killed JVM does not remove its temporary files.
}

func (s *sparkStream) start(t *testing.T) {
	if s.session == nil {
		s.session = newSpark("local[1]", "JAVA_TOOL_OPTIONS=-XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Djava.io.tmpdir="+s.scratch)
		s.exec(t, "spark.conf.set('spark.sql.catalog.stream', 'org.apache.iceberg.spark.SparkCatalog')")
		for key, value := range s.catalog {
			s.exec(t, fmt.Sprintf("spark.conf.set(%q, %q)", "spark.sql.catalog.stream."+key, value))
		}
	}
	s.exec(t, fmt.Sprintf(`query = (spark.readStream.schema("id BIGINT, seq BIGINT").json(%q)
		.writeStream.format("iceberg").trigger(processingTime="200 milliseconds").option("checkpointLocation", %q).toTable(%q))`,
		s.input, s.checkpoint, s.table))
}

func (s *sparkStream) exec(t *testing.T, source string) {
	t.Helper()
	require.NoError(t, s.session.eval(t, source, nil))
}

// send renames a hidden file, so that Spark never sees a partial batch.
func (s *sparkStream) send(t *testing.T, from, to int) {
	hidden := filepath.Join(s.input, ".batch")
	require.NoError(t, os.WriteFile(hidden, []byte(jsonEvents(from, to)), 0o600))
	require.NoError(t, os.Rename(hidden, filepath.Join(s.input, fmt.Sprintf("%d.json", from))))
}

func (s *sparkStream) sendAndStop(t *testing.T, from, to int, committed func()) {
	s.send(t, from, to)
	committed()
	s.exec(t, "query.processAllAvailable(); query.stop()")
}

func (s *sparkStream) kill(t *testing.T) {
	if s.session != nil {
		s.exec(t, "jvm = spark.sparkContext._gateway.proc; jvm.kill(); jvm.wait()")
		s.session = nil
	}
}

func (s *sparkStream) query(t *testing.T, where string) []string {
	statement := fmt.Sprintf("SELECT concat(id, ':', seq) FROM %s WHERE %s", s.table, where)
	var rows []string
	require.NoError(t, s.session.eval(t, fmt.Sprintf("result = [row[0] for row in sql(%q)]", statement), &rows))
	return rows
}

func TestSparkStreaming_SurvivesMaintenance(t *testing.T) {
	s := newStreamScenario(t, "spark", "streaming_append")
	s.job = &sparkStream{
		catalog: s.catalogProperties(), table: "stream." + s.harness.table(s.table),
		input: t.TempDir(), checkpoint: t.TempDir(), scratch: t.TempDir(),
	}
	defer s.job.kill(t)
	s.run(t)
}

func TestSparkStreaming_RecoveryFollowsAdvice(t *testing.T) {
	var dir string
	recoveryWriter{
		create: func(h *harness) {
			dir = h.t.TempDir()
			h.run(spark, fmt.Sprintf(`sql("CREATE TABLE lake.%s (id BIGINT)")`, h.table("t")))
		},
		insert: func(h *harness, id int) {
			require.NoError(h.t, os.WriteFile(filepath.Join(dir, fmt.Sprintf("%d.json", id)), fmt.Appendf(nil, `{"id": %d}`, id), 0o600))
			h.run(spark, fmt.Sprintf(`(spark.readStream.schema("id BIGINT").json(%q).writeStream.format("iceberg").trigger(availableNow=True)
				.option("checkpointLocation", %q).toTable("lake.%s").awaitTermination())`, dir+"/*.json", dir+"/checkpoint", h.table("t")))
		},
	}.testRecoveries(t, oracle.Start(t))
}

//go:build interop && engines

package interop

import (
	"encoding/json"
	"fmt"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
)

// connectSink is the Iceberg sink connector. Its worker and the broker are separate processes.
type connectSink struct {
	scenario       *streamScenario
	broker, worker *testenv.JavaServer
	config         string
}

func newConnectSink(t *testing.T, s *streamScenario) *connectSink {
	t.Helper()
	broker := testenv.NewJavaServer(t, testenv.JavaOptions{
		Home: testenv.JavaHome(),
		Jars: "kafkaconnect", Sources: []string{"engines/Commands.java", "engines/kafkaconnect/Broker.java"}, Args: []string{"Broker"},
	})
	broker.Start(t)
	address := callJava(t, broker, "address", "")
	worker := testenv.NewJavaServer(t, testenv.JavaOptions{
		Home: testenv.JavaHome(),
		Jars: "kafkaconnect", Sources: []string{"engines/kafkaconnect/Worker.java"}, Args: []string{"Worker", address},
	})

	config := map[string]string{
		"connector.class": "org.apache.iceberg.connect.IcebergSinkConnector", "topics": "events",
		"iceberg.tables": s.harness.table(s.table), "iceberg.tables.auto-create-enabled": "true",
		"iceberg.control.commit.interval-ms": "1000", "iceberg.control.commit.timeout-ms": "3000",
		"iceberg.kafka.bootstrap.servers": address, "iceberg.kafka.session.timeout.ms": "10000",
	}
	for key, value := range s.catalogProperties() {
		config["iceberg.catalog."+key] = value
	}
	encoded, err := json.Marshal(config)
	require.NoError(t, err)
	return &connectSink{scenario: s, broker: broker, worker: worker, config: string(encoded)}
}

// start creates the connector. Its state is in Kafka, under the connector's name.
func (c *connectSink) start(t *testing.T) {
	c.worker.Start(t)
	require.NoError(t, testenv.WaitUntil(streamLimit, "the Kafka Connect REST API", func() error {
		_, err := requestJava(t, http.MethodPut, c.worker.URL+"/connectors/events/config", c.config)
		return err
	}))
}

func (c *connectSink) send(t *testing.T, from, to int) {
	callJava(t, c.broker, "produce", jsonEvents(from, to))
}

func (c *connectSink) sendAndStop(t *testing.T, from, to int, committed func()) {
	c.send(t, from, to)
	committed()
	_, err := requestJava(t, http.MethodDelete, c.worker.URL+"/connectors/events", "")
	require.NoError(t, err)
}

func (c *connectSink) kill(*testing.T) { c.worker.Kill9() }

// query uses DuckDB, because Kafka Connect cannot read tables.
func (c *connectSink) query(t *testing.T, where string) []string {
	metadata := c.scenario.in(t).load(c.scenario.table).MetadataLocation()
	statement := fmt.Sprintf("SELECT id || ':' || seq FROM iceberg_scan('%s') WHERE %s", metadata, where)
	var rows []string
	require.NoError(t, python.eval(t, fmt.Sprintf("result = [row[0] for row in duck.execute(%q).fetchall()]", statement), &rows))
	return rows
}

func TestKafkaConnect_SurvivesMaintenance(t *testing.T) {
	s := newStreamScenario(t, "kafkaconnect", "connect_append")
	s.job = newConnectSink(t, s)
	s.run(t)
}

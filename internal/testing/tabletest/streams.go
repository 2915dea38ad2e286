package tabletest

import (
	"strconv"

	"github.com/apache/iceberg-go"
)

// FlinkSummary returns the summary properties with which a Flink sink commits a checkpoint.
func FlinkSummary(job, operator string, checkpoint int64) iceberg.Properties {
	return iceberg.Properties{"flink.job-id": job, "flink.operator-id": operator, "flink.max-committed-checkpoint-id": strconv.FormatInt(checkpoint, 10)}
}

// ConnectSummary returns the summary properties of a commit by a Kafka Connect sink.
func ConnectSummary(connector string) iceberg.Properties {
	return iceberg.Properties{"kafka.connect.offsets.control-iceberg.connect-" + connector: `{"0":7}`}
}

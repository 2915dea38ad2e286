package parquet

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestWritesTrustedBounds(t *testing.T) {
	for writer, known := range map[string]bool{
		"parquet-mr version 1.13.1 (build 1)": true, "parquet-rs version 55.0.0": true, "DuckDB version v1.5.0 (build 1)": true,
		"parquet-go version 18.9.0": true, // the library that is used here
		"parquet-go version latest": false,
		// This writer's maximum depends on the position of NaN values.
		"github.com/parquet-go/parquet-go version 0.32.0(build )": false,
		"parquet-cpp-arrow version 21.0.0":                        true, "parquet-cpp-arrow version 4.0.0": true,
		"parquet-cpp-arrow version 3.0.0": false, "parquet-cpp version 1.5.1-SNAPSHOT": false,
		"compactor version 2.1.0 (build splice)": true, "compactor version 2.0.0 (build splice)": false,
		"Polars": false, "": false,
	} {
		assert.Equal(t, known, WritesTrustedBounds(writer), writer)
	}
}

package testenv

import "os"

// IsLatestSpark reports whether INTEROP_SPARK selects the latest releases of Spark and Iceberg.
func IsLatestSpark() bool { return os.Getenv("INTEROP_SPARK") == "latest" }

// SparkTools returns the directories of PySpark and of its Iceberg runtime in the tool cache. Keep the
// versions in sync with scripts/lib.sh.
func SparkTools() (python, jars string) {
	if IsLatestSpark() {
		return "engines-spark-latest", "iceberg-spark-4.1_2.13-1.12.0"
	}
	return "engines-spark", "iceberg-spark-4.0_2.13-1.11.0"
}

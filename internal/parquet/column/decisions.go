package column

import "compactor/internal/parquet"

const (
	// decisionReuseCount is the number of later chunks that reuse a sample-based decision.
	decisionReuseCount = 7
	// maxDensityChange is the factor by which the input bytes per row may differ between chunks that share decisions.
	maxDensityChange = 1.25
)

// Decisions caches the choices made by sampling a chunk, so that the column's next chunks can skip sampling if their data
// is similar. Decisions affect the output's size but never its correctness. The zero value is ready to use, and a copy is
// independent of the original. It is not safe for concurrent use.
type Decisions struct {
	// rows and density, the input bytes per row, describe the chunk with which the decisions began.
	rows    int64
	density float64

	useDictionary cachedDecision
	failedTrial   cachedDecision // see tryEncoding

	indexEffort, valueEffort, dictionaryEffort parquet.Effort
}

// begin forgets the decisions unless the next chunk resembles the chunk with which they began. Values that are unique
// among a few rows may repeat among many, and another partition can have quite different values.
func (d *Decisions) begin(rows, inputBytes int64) {
	density := float64(inputBytes) / float64(max(1, rows))
	hasSimilarRows := rows <= 2*d.rows && d.rows <= 2*rows
	hasSimilarDensity := density <= maxDensityChange*d.density && d.density <= maxDensityChange*density
	if hasSimilarRows && hasSimilarDensity {
		return
	}

	d.rows, d.density = rows, density
	d.useDictionary = cachedDecision{}
	d.failedTrial = cachedDecision{}
	d.indexEffort.Doubt()
	d.valueEffort.Doubt()
	d.dictionaryEffort.Doubt()
}

type cachedDecision struct {
	value     bool
	remaining int // uses left before the decision expires
}

// get returns the cached decision, unless it has expired, and counts one use.
func (d *cachedDecision) get() (value, known bool) {
	if d.remaining == 0 {
		return false, false
	}
	d.remaining--
	return d.value, true
}

func (d *cachedDecision) set(value bool) { *d = cachedDecision{value, decisionReuseCount} }

package column

import (
	"errors"

	"compactor/internal/parquet"
)

// A moved page keeps the choices of its writer, which may have seen too few rows for a dictionary.
// The trials in this file find the pages that are worth the CPU time of a better choice.

// minSavedPercent is how much smaller pages must become for a trial to succeed.
const minSavedPercent = 10

// errNoDictionary ends a trial whose first rows gain nothing from a dictionary.
var errNoDictionary = errors.New("a dictionary does not pay off")

func savesEnough(before, after int64) bool { return 100*(before-after) >= minSavedPercent*before }

// tryEncoding encodes all rows with a dictionary. It returns nil if moving pages is about as good. A column of
// unique values is recognized by its first rows, before any page is compressed.
func tryEncoding(desc parquet.ColumnDescriptor, inputs []Input, hints *Hints, o Options) (*Output, error) {
	if desc.Type == parquet.Boolean || o.DictionaryBytes == 0 {
		return nil, nil
	}
	if _, hasFailed := hints.failedTrial.get(); hasFailed {
		return nil, nil
	}

	plan := withoutMoves(inputs)
	plan.isTrial = true
	limit := limitOfInputs(inputs, o)
	out, err := plan.execute(desc, inputs, &Hints{}, o, limit)
	switch {
	case errors.Is(err, parquet.ErrCorrupt):
		return nil, err
	case err == nil && savesEnough(limit.compressed, out.Size):
		return out, nil
	default: // Even pages that are too large to encode can be moved.
		hints.failedTrial.set(true)
		return nil, nil
	}
}

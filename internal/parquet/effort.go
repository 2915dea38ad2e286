package parquet

import (
	"math"

	"compactor/internal/parquet/zstdframe"
)

// Most of zstd's time goes into searching for matches, and dictionary indices, prices or UUIDs have few. On such pages, a
// lower level or Huffman coding alone is two to three times as fast, and no larger. On other pages it is much larger, so
// trials decide.

// zstdMethod is a way to produce a zstd frame.
type zstdMethod int

const (
	fullLevel zstdMethod = iota
	lowestLevel
	huffmanOnly
)

const (
	// maxMethodLoss is how much larger a cheaper method may make the sample of a trial.
	maxMethodLoss = 1.003
	// maxRatioDrift is the relative change of the compression ratio that ends the use of a cheaper method.
	maxRatioDrift = 0.03
	// maxHuffmanRatio rules out Huffman coding for a sample that has been compressed better, which takes matches.
	maxHuffmanRatio = 0.5

	// Smaller pages are not worth a trial, and their ratios vary too much.
	minEffortBytes = 2 << 10
	// A large page is tried as a whole only if its last effortSampleBytes give hope.
	effortSampleBytes = 32 << 10

	// The number of pages between trials. It grows while the full level keeps winning.
	minTrialInterval     = 8
	cheaperTrialInterval = 24
	maxTrialInterval     = 256
)

// Effort remembers the cheapest method that has recently compressed similar pages as well as the default level. The zero
// value starts with a trial. It is not safe for concurrent use.
type Effort struct {
	method     zstdMethod
	interval   int     // pages between the last trial and the next
	untilTrial int     // pages
	ratio      float64 // compressed size divided by plain size, for the page of the last trial
}

// Doubt makes the next page confirm a cheaper method, because the data may have changed.
func (e *Effort) Doubt() {
	if e.method != fullLevel {
		e.untilTrial = 0
	}
}

// EncodeWith is like Encode, but at zstd's default level it uses the method that e suggests, and updates e.
func (p *CodecPool) EncodeWith(e *Effort, c Codec, dst, src []byte) ([]byte, error) {
	if !p.isDefaultZstd(c) || len(src) < minEffortBytes || len(src) > zstdframe.MaxBytes {
		return p.Encode(c, dst, src)
	}

	if e.untilTrial == 0 {
		return p.tryMethods(e, dst, src)
	}

	e.untilTrial--
	out, err := p.encodeZstdBy(e.method, dst, src)
	if err != nil || e.method == fullLevel {
		return out, err
	}
	if math.Abs(ratioOf(out, dst, src)/e.ratio-1) <= maxRatioDrift {
		return out, nil
	}

	// The pages differ too much for a trial to predict the next.
	e.method = fullLevel
	e.untilTrial = minTrialInterval
	return p.encodeZstd(out[:len(dst)], src)
}

// ratioOf returns the compression ratio of src, whose frame was appended to dst to give out.
func ratioOf(out, dst, src []byte) float64 { return float64(len(out)-len(dst)) / float64(len(src)) }

// EncodeRoughly is like Encode for a caller that only compares sizes. It may use a lower level.
func (p *CodecPool) EncodeRoughly(c Codec, dst, src []byte) ([]byte, error) {
	if !p.isDefaultZstd(c) {
		return p.Encode(c, dst, src)
	}
	return p.encodeZstdBy(lowestLevel, dst, src)
}

func (p *CodecPool) isDefaultZstd(c Codec) bool {
	return c == Zstd && p.levelOf(Zstd) == DefaultZstdLevel
}

// tryMethods appends a frame with src, and chooses the method for the next pages.
func (p *CodecPool) tryMethods(e *Effort, dst, src []byte) ([]byte, error) {
	candidates := []zstdMethod{huffmanOnly, lowestLevel}
	if len(src) > 2*effortSampleBytes {
		// The end of a page is more typical than its start, which has the levels and the first indices into a dictionary.
		sampled, rest, err := p.compareMethods(candidates, dst, src[len(src)-effortSampleBytes:])
		if err != nil {
			return nil, err
		}
		dst, candidates = sampled[:len(dst)], rest

		// A column of a few pages could not repay a trial on a whole page, so the sample decides at first.
		if e.interval == 0 && len(candidates) > 0 {
			out, err := p.encodeZstdBy(candidates[0], dst, src)
			if err != nil {
				return nil, err
			}
			*e = Effort{method: candidates[0], interval: minTrialInterval, untilTrial: minTrialInterval, ratio: ratioOf(out, dst, src)}
			return out, nil
		}
	}

	out, candidates, err := p.compareMethods(candidates, dst, src)
	if err != nil {
		return nil, err
	}
	*e = Effort{interval: min(max(minTrialInterval, 4*e.interval), maxTrialInterval), ratio: ratioOf(out, dst, src)}
	if len(candidates) > 0 {
		e.method = candidates[0]
		e.interval = cheaperTrialInterval
	}
	e.untilTrial = e.interval
	return out, nil
}

// compareMethods appends src at the full level. It also returns the candidates, starting with the first that is as good.
func (p *CodecPool) compareMethods(candidates []zstdMethod, dst, src []byte) ([]byte, []zstdMethod, error) {
	out, err := p.encodeZstd(dst, src)
	if err != nil {
		return nil, nil, err
	}

	size := float64(len(out) - len(dst))
	for i, method := range candidates {
		if method == huffmanOnly && size < maxHuffmanRatio*float64(len(src)) {
			continue
		}
		both, err := p.encodeZstdBy(method, out, src)
		if err != nil {
			return nil, nil, err
		}
		out = both[:len(out)]
		if float64(len(both)-len(out)) <= maxMethodLoss*size {
			return out, candidates[i:], nil
		}
	}
	return out, nil, nil
}

// encodeZstdBy appends a frame with src. For huffmanOnly, src must have a size that zstdframe.AppendHuffman accepts.
func (p *CodecPool) encodeZstdBy(method zstdMethod, dst, src []byte) ([]byte, error) {
	switch method {
	case huffmanOnly:
		dst, _ = p.appendHuffman(dst, src, math.MaxInt)
		return dst, nil
	case lowestLevel:
		return encodeZstdAt(fastestLevel, &p.fastEncoders, dst, src)
	default:
		return p.encodeZstd(dst, src)
	}
}

package parquet

import (
	"math"
	"slices"

	"compactor/internal/parquet/zstdframe"
)

// Most of zstd's time goes into searching for matches, and dictionary indices, prices or UUIDs have few. On such pages, a
// lower level or Huffman coding alone is two to three times as fast, and no larger. On other pages it is much larger, so
// trials decide. They also try the match finders for 64-bit numbers, which are as fast and often smaller than the full level.

// zstdMethod is a way to produce a zstd frame.
type zstdMethod int

const (
	fullLevel zstdMethod = iota
	lowestLevel
	huffmanOnly
	asIntegers
	asFractions
)

func (m zstdMethod) isForNumbers() bool { return m == asIntegers || m == asFractions }

// maxDrift returns the relative change of the compression ratio that ends the use of a cheaper method.
func (m zstdMethod) maxDrift() float64 {
	if m.isForNumbers() { // They usually have a lead over the full level.
		return 0.15
	}
	return 0.03
}

// PageShape is what is known about the content of a page. It affects only the size of the result, and the speed.
type PageShape int

// The shapes of pages.
const (
	AnyBytes    PageShape = iota
	LongNumbers           // the page ends with PLAIN values of eight bytes
)

// candidates returns the cheaper methods that may suit the shape, in groups. The best method of a group is preferred to the
// later groups.
func (s PageShape) candidates() [][]zstdMethod {
	if s == LongNumbers {
		return [][]zstdMethod{{asIntegers, asFractions, huffmanOnly}, {lowestLevel}}
	}
	return [][]zstdMethod{{huffmanOnly}, {lowestLevel}}
}

const (
	// maxMethodLoss is how much larger a cheaper method may make the sample of a trial.
	maxMethodLoss = 1.003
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
func (p *CodecPool) EncodeWith(e *Effort, shape PageShape, c Codec, dst, src []byte) ([]byte, error) {
	if !p.isDefaultZstd(c) || len(src) < minEffortBytes || len(src) > zstdframe.MaxBytes {
		return p.Encode(c, dst, src)
	}

	if e.untilTrial == 0 {
		return p.tryMethods(e, shape, dst, src)
	}

	e.untilTrial--
	out, err := p.encodeZstdBy(e.method, dst, src)
	if err != nil || e.method == fullLevel {
		return out, err
	}
	if math.Abs(ratioOf(out, dst, src)/e.ratio-1) <= e.method.maxDrift() {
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
func (p *CodecPool) tryMethods(e *Effort, shape PageShape, dst, src []byte) ([]byte, error) {
	candidates := shape.candidates()
	if e.method.isForNumbers() { // It usually wins again.
		candidates = slices.Insert(candidates, 0, []zstdMethod{e.method})
	} else if len(src) > 2*effortSampleBytes {
		// The end of a page is more typical than its start, which has the levels and the first indices into a dictionary.
		sampled, method, err := p.compareMethods(candidates, dst, src[len(src)-effortSampleBytes:])
		if err != nil {
			return nil, err
		}
		dst = sampled[:len(dst)]

		// A column of a few pages could not repay a trial on a whole page, so the sample decides at first.
		if e.interval == 0 && method != fullLevel {
			out, err := p.encodeZstdBy(method, dst, src)
			if err != nil {
				return nil, err
			}
			*e = Effort{method: method, interval: minTrialInterval, untilTrial: minTrialInterval, ratio: ratioOf(out, dst, src)}
			return out, nil
		}

		for len(candidates) > 0 && !slices.Contains(candidates[0], method) {
			candidates = candidates[1:]
		}
		if shape == LongNumbers && !method.isForNumbers() { // A sample has too few values for their fractions to recur.
			candidates = slices.Insert(candidates, 0, []zstdMethod{asFractions})
		}
	}

	out, method, err := p.compareMethods(candidates, dst, src)
	if err != nil {
		return nil, err
	}
	interval := cheaperTrialInterval
	if method == fullLevel {
		interval = min(max(minTrialInterval, 4*e.interval), maxTrialInterval)
	}
	*e = Effort{method: method, interval: interval, untilTrial: interval, ratio: ratioOf(out, dst, src)}
	return out, nil
}

// compareMethods returns the best method of the first group of candidates that is about as good as the full level, or else
// fullLevel. It appends the smallest frame with src that it has found.
func (p *CodecPool) compareMethods(candidates [][]zstdMethod, dst, src []byte) (out []byte, best zstdMethod, err error) {
	if out, err = p.encodeZstd(dst, src); err != nil {
		return nil, best, err
	}
	fullSize := float64(len(out) - len(dst))

	limit := maxMethodLoss * fullSize
	for _, group := range candidates {
		for _, method := range group {
			if method == huffmanOnly && fullSize < maxHuffmanRatio*float64(len(src)) {
				continue
			}
			both, err := p.encodeZstdBy(method, out, src)
			if err != nil {
				return nil, best, err
			}
			frame := both[len(out):]
			out = both[:len(out)]

			if float64(len(frame)) <= limit {
				best = method
				limit = float64(len(frame))
			}
			if len(frame) < len(out)-len(dst) {
				out = append(out[:len(dst)], frame...)
			}
		}
		if best != fullLevel {
			break
		}
	}
	return out, best, nil
}

// encodeZstdBy appends a frame with src, which must have a size that a zstdframe.Encoder accepts unless the method is a level.
func (p *CodecPool) encodeZstdBy(method zstdMethod, dst, src []byte) ([]byte, error) {
	switch method {
	case huffmanOnly:
		return p.appendFrame((*zstdframe.Encoder).AppendHuffman, dst, src), nil
	case asIntegers:
		return p.appendFrame((*zstdframe.Encoder).AppendIntegers, dst, src), nil
	case asFractions:
		return p.appendFrame((*zstdframe.Encoder).AppendFractions, dst, src), nil
	case lowestLevel:
		return encodeZstdAt(fastestLevel, &p.fastEncoders, dst, src)
	default:
		return p.encodeZstd(dst, src)
	}
}

package column

import "compactor/internal/parquet"

// A higher compression level makes text much smaller, but only costs time on most numbers and on random strings. An
// output is stored for far longer than it takes to write, so each column gets a higher level where that pays.

const (
	// minLevelSavedPercent is how much smaller a higher level must make a page, for each step from the lower level.
	// Each step takes about 1.5 times the CPU time.
	minLevelSavedPercent = 2
	// levelReuseFactor is how many times the size of a sampled page is compressed at the level that it has chosen.
	// That bounds the cost of the samples, and keeps a tiny page from deciding for large ones.
	levelReuseFactor = 32
	// firstLevelReuseFactor applies to a column's first page, which is not typical: most of its values are new.
	firstLevelReuseFactor = 4

	// Huffman coding alone is tried on a page that compression has reduced by less than maxHuffmanTrialPercent. It
	// must save minHuffmanSavedPercent, because stored bytes are faster to read.
	maxHuffmanTrialPercent = 10
	minHuffmanSavedPercent = 1
)

// levelChoices holds a column's compression levels. Its kinds of pages compress differently.
type levelChoices struct {
	dictionary, indices, values levelChoice
}

func (c *levelChoices) of(h *parquet.PageHeader) *levelChoice {
	page := parquet.Page{Header: h}
	switch {
	case h.Type == parquet.DictionaryPage:
		return &c.dictionary
	case page.Encoding().IsDictionary():
		return &c.indices
	default:
		return &c.values
	}
}

// levelChoice is the result of compressing a page at all levels. The zero value has expired.
type levelChoice struct {
	codecs    *parquet.CodecPool
	remaining int // uncompressed bytes until it expires
}

// compress appends plain to dst in the codec of o, and chooses the level again if the choice has expired.
func (c *levelChoice) compress(dst, plain []byte, o Options) ([]byte, error) {
	if len(o.HigherCodecs) == 0 {
		return o.Codecs.Encode(o.Codec, dst, plain)
	}
	if c.codecs == nil || len(plain) > c.remaining {
		return c.choose(dst, plain, o)
	}

	c.remaining -= len(plain)
	return compressZstd(dst, plain, c.codecs)
}

// choose compresses plain at all levels, and appends the smallest result to dst.
func (c *levelChoice) choose(dst, plain []byte, o Options) ([]byte, error) {
	c.remaining = levelReuseFactor * len(plain)
	if c.codecs == nil {
		c.remaining = firstLevelReuseFactor * len(plain)
	}

	c.codecs = o.Codecs
	body, err := compressZstd(dst, plain, o.Codecs)
	if err != nil {
		return nil, err
	}

	chosenSize, steps := int64(len(body)-len(dst)), int64(0)
	for _, codecs := range o.HigherCodecs {
		end := len(body)
		if body, err = codecs.Encode(parquet.Zstd, body, plain); err != nil {
			return nil, err
		}

		steps++
		if size := int64(len(body) - end); saves(steps*minLevelSavedPercent, chosenSize, size) {
			c.codecs = codecs
			chosenSize, steps = size, 0
		}
		body = keepSmaller(body, len(dst), end)
	}
	return body, nil
}

// compressZstd appends plain to dst at the level of codecs, or with Huffman coding alone if that is smaller.
func compressZstd(dst, plain []byte, codecs *parquet.CodecPool) ([]byte, error) {
	body, err := codecs.Encode(parquet.Zstd, dst, plain)
	size := len(body) - len(dst)
	if err != nil || saves(maxHuffmanTrialPercent, int64(len(plain)), int64(size)) {
		return body, err
	}

	withBoth, ok := codecs.EncodeHuffman(body, plain, size-size/100*minHuffmanSavedPercent)
	if !ok {
		return body, nil
	}
	return keepSmaller(withBoth, len(dst), len(body)), nil
}

// keepSmaller removes the larger of b[start:middle] and b[middle:] from b.
func keepSmaller(b []byte, start, middle int) []byte {
	if len(b)-middle < middle-start {
		return append(b[:start], b[middle:]...)
	}
	return b[:middle]
}

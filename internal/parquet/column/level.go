package column

import "compactor/internal/parquet"

// A higher compression level makes text much smaller, but only costs time on most numbers and on random strings. An
// output is stored for far longer than it takes to write, so each column gets the higher level where that pays.

const (
	// minLevelSavedPercent is how much smaller the higher level must make a page. A threshold of 2% took a quarter
	// more CPU time, for little gain.
	minLevelSavedPercent = 5
	// levelReuseFactor is how many times the size of a sampled page is compressed at the level that it has chosen.
	// That bounds the cost of the samples, and keeps a tiny page from deciding for large ones.
	levelReuseFactor = 16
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

// levelChoice is the result of compressing a page at both levels. The zero value has expired.
type levelChoice struct {
	isStrong  bool
	remaining int // uncompressed bytes until it expires
}

// compress appends plain to dst in the codec of o, and chooses the level again if the choice has expired.
func (c *levelChoice) compress(dst, plain []byte, o Options) ([]byte, error) {
	if o.StrongCodecs == nil {
		return o.Codecs.Encode(o.Codec, dst, plain)
	}
	if len(plain) <= c.remaining {
		c.remaining -= len(plain)
		if c.isStrong {
			return o.StrongCodecs.Encode(o.Codec, dst, plain)
		}
		return o.Codecs.Encode(o.Codec, dst, plain)
	}

	withFast, err := o.Codecs.Encode(o.Codec, dst, plain)
	if err != nil {
		return nil, err
	}
	withBoth, err := o.StrongCodecs.Encode(o.Codec, withFast, plain)
	if err != nil {
		return nil, err
	}

	fast, strong := withBoth[len(dst):len(withFast)], withBoth[len(withFast):]
	c.isStrong = saves(minLevelSavedPercent, int64(len(fast)), int64(len(strong)))
	c.remaining = levelReuseFactor * len(plain)
	if len(strong) < len(fast) {
		return append(withBoth[:len(dst)], strong...), nil
	}
	return withBoth[:len(withFast)], nil
}

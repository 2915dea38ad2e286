package column

import "compactor/internal/parquet"

// Contents provides the decompressed pages of a column chunk that someone else reads anyway. Its methods also return the
// stored bytes of the page, by which the decoder recognizes it. They return nil if they cannot provide a page.
type Contents interface {
	// AppendDictionary appends the content of the dictionary page to dst.
	AppendDictionary(dst []byte) (stored, content []byte)
	// Next returns the content of the next data page, which is valid until the next call or Close.
	Next() (stored, content []byte)
	Close()
}

// withContent returns p with the given content, if that belongs to it.
func withContent(p parquet.Page, stored, content []byte) parquet.Page {
	if len(stored) > 0 && len(stored) == len(p.Body) && &stored[0] == &p.Body[0] {
		p.Content = content
	}
	return p
}

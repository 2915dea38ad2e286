package store

import (
	"context"
	"errors"
	"iter"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
)

// requestsPerListPage is the ratio of Options.MaxRequests to the pages that one listing has in flight.
// A page takes more than a megabyte while it is decoded.
const requestsPerListPage = 4

var errListOrder = errors.New("the object store listed keys out of order, so the listing may be incomplete; " +
	"check any proxy in front of the object store, or use --rate-limit 1 to list sequentially")

// List pages through ListObjectsV2 without a delimiter. It splits a large location into key ranges
// and lists them concurrently. It omits the directory markers of other tools, which are empty objects
// whose key ends in a slash.
func (b *s3Backend) List(ctx context.Context, prefix, namePrefix string) iter.Seq2[Object, error] {
	return func(yield func(Object, error) bool) {
		loc, err := parseS3(prefix)
		if err != nil {
			yield(Object{}, err)
			return
		}
		if loc.key != "" && !strings.HasSuffix(loc.key, "/") {
			loc.key += "/"
		}
		if !isDirectoryBucket(loc.bucket) { // It accepts only prefixes that end in a slash.
			loc.key += namePrefix
		}

		l := &listOperation{backend: b, loc: loc, pending: []keyRange{{}}}
		if err := l.run(ctx, yield); err != nil {
			yield(Object{}, err)
		}
	}
}

// ListDirs pages through ListObjectsV2 with a delimiter.
func (b *s3Backend) ListDirs(ctx context.Context, prefix string) (dirs []Object, _ error) {
	loc, err := parseS3(prefix + "/")
	if err != nil {
		return nil, err
	}

	in := &s3.ListObjectsV2Input{Bucket: &loc.bucket, Prefix: &loc.key, Delimiter: aws.String("/")}
	pages := s3.NewListObjectsV2Paginator(b.api, in, func(o *s3.ListObjectsV2PaginatorOptions) { o.StopOnDuplicateToken = true })
	for pages.HasMorePages() {
		page, err := pages.NextPage(ctx)
		if err != nil {
			return nil, translateListError(err)
		}
		for _, dir := range page.CommonPrefixes {
			dirs = append(dirs, Object{Path: loc.root + "/" + strings.TrimSuffix(aws.ToString(dir.Prefix), "/"), ListedAt: b.clock.now()})
		}
	}
	return dirs, nil
}

// listOperation holds the state of one call to List. Only the caller's goroutine modifies it. The
// ranges that are pending or in flight are disjoint, and cover all keys that are not yet listed.
type listOperation struct {
	backend   *s3Backend
	loc       s3Location
	pending   []keyRange
	inFlight  int
	isSplit   bool
	unordered bool // a page was out of order, so the listing must not be split
}

// listPage is the response to a request for the start of a range. It may extend beyond the range.
type listPage struct {
	keyRange keyRange
	out      *s3.ListObjectsV2Output
	listedAt time.Time
	err      error
}

func (l *listOperation) run(ctx context.Context, yield func(Object, error) bool) error {
	var requests sync.WaitGroup
	defer requests.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	// The channel has room for every request, so no goroutine waits for a caller that has stopped.
	pages := make(chan listPage, l.backend.listPages)
	for len(l.pending)+l.inFlight > 0 {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		for len(l.pending) > 0 && l.inFlight < cap(pages) {
			r := l.pending[0]
			l.pending = l.pending[1:]
			l.inFlight++
			requests.Go(func() { pages <- l.request(ctx, r) })
		}

		page := <-pages
		l.inFlight--
		if page.err != nil {
			return translateListError(page.err)
		}
		if err := l.queueRest(page); err != nil {
			return err
		}
		if !l.yieldObjects(page, yield) {
			break
		}
	}
	return nil
}

func (l *listOperation) request(ctx context.Context, r keyRange) listPage {
	in := &s3.ListObjectsV2Input{Bucket: &l.loc.bucket, Prefix: &l.loc.key}
	switch {
	case r.token != "":
		in.ContinuationToken = &r.token
	case r.after != "":
		in.StartAfter = &r.after
	}

	out, err := l.backend.api.ListObjectsV2(ctx, in)
	return listPage{keyRange: r, out: out, listedAt: l.backend.clock.now(), err: err}
}

func (l *listOperation) yieldObjects(page listPage, yield func(Object, error) bool) bool {
	for _, o := range page.out.Contents {
		key, size := aws.ToString(o.Key), aws.ToInt64(o.Size)
		isMarker := strings.HasSuffix(key, "/") && size == 0
		if isMarker || page.keyRange.endsBefore(key) {
			continue
		}
		if !yield(Object{Path: l.loc.root + "/" + key, Size: size, ModTime: aws.ToTime(o.LastModified), ListedAt: page.listedAt}, nil) {
			return false
		}
	}
	return true
}

// queueRest queues the part of a range that follows page. It splits that part if requests are idle.
func (l *listOperation) queueRest(page listPage) error {
	r := page.keyRange
	keys := make([]string, len(page.out.Contents))
	for i, o := range page.out.Contents {
		keys[i] = aws.ToString(o.Key)
	}
	if len(keys) > 0 {
		l.unordered = l.unordered || keys[0] <= r.after || !slices.IsSorted(keys)
		r.advance(keys)
	}
	if l.unordered && l.isSplit {
		return errListOrder
	}

	token := aws.ToString(page.out.NextContinuationToken)
	isLastPage := !aws.ToBool(page.out.IsTruncated) || token == "" || token == r.token
	if isLastPage || r.endsBefore(r.after) {
		return nil
	}
	r.token = token

	// XML cannot represent every key, so only a plain key is trusted as a position.
	canSeek := len(keys) > 0 && isPrintableASCII(r.after) && !l.unordered && l.supportsRanges()
	if canSeek && l.isSplit {
		r.token = "" // Given a token, MinIO would scan ahead beyond the end of the range.
	}

	rest := []keyRange{r}
	if hasIdleRequests := len(l.pending)+l.inFlight+1 < l.backend.listPages; canSeek && hasIdleRequests {
		rest = r.split(keys)
	}
	l.isSplit = l.isSplit || len(rest) > 1
	l.pending = append(l.pending, rest...)
	return nil
}

// supportsRanges reports whether the object store is known to list in byte order from any key.
// UploadServer is Google Cloud Storage.
func (l *listOperation) supportsRanges() bool {
	return !isDirectoryBucket(l.loc.bucket) && slices.ContainsFunc([]string{"AmazonS3", "MinIO", "UploadServer"}, l.backend.serverIs)
}

func isDirectoryBucket(name string) bool { return strings.HasSuffix(name, "--x-s3") }

func isPrintableASCII(s string) bool {
	return !strings.ContainsFunc(s, func(r rune) bool { return r < ' ' || r > '~' })
}

package remote

import (
	"io"
	"io/fs"
	"net"
	"net/http"
	"testing"

	"github.com/aws/smithy-go"
	"github.com/stretchr/testify/require"

	"compactor/internal/store"
)

func TestErrors_Scope(t *testing.T) {
	type scope struct{ mayBeAbsent, misconfigured, storeWide bool }
	s3Error := func(code string) error { return TranslateError(&smithy.GenericAPIError{Code: code}) }
	for _, c := range []struct {
		err  error
		want scope
	}{
		{s3Error("NoSuchKey"), scope{mayBeAbsent: true}},
		{s3Error("AccessDenied"), scope{mayBeAbsent: true}},
		{&store.Error{Kind: fs.ErrPermission, Err: io.EOF, Advice: "any other advice"}, scope{mayBeAbsent: true}},
		{s3Error("ExpiredToken"), scope{misconfigured: true, storeWide: true}},
		{s3Error("NoSuchBucket"), scope{misconfigured: true, storeWide: true}},
		{TranslateError(&net.OpError{Op: "dial", Err: net.ErrClosed}), scope{storeWide: true}},
		{TranslateListError(&store.SignError{Status: http.StatusForbidden, Err: io.EOF}), scope{}},
	} {
		require.Equal(t, c.want, scope{store.MayBeAbsent(c.err), store.IsMisconfigured(c.err), store.IsStoreWideError(c.err)}, "%v", c.err)
	}
}

package store

import (
	"io"
	"net"
	"net/http"
	"testing"

	"github.com/aws/smithy-go"
	"github.com/stretchr/testify/require"
)

func TestErrors_Scope(t *testing.T) {
	type scope struct{ mayBeAbsent, misconfigured, storeWide bool }
	s3Error := func(code string) error { return translateError(&smithy.GenericAPIError{Code: code}) }
	for _, c := range []struct {
		err  error
		want scope
	}{
		{s3Error("NoSuchKey"), scope{mayBeAbsent: true}},
		{s3Error("AccessDenied"), scope{mayBeAbsent: true}},
		{s3Error("ExpiredToken"), scope{misconfigured: true, storeWide: true}},
		{s3Error("NoSuchBucket"), scope{misconfigured: true, storeWide: true}},
		{translateError(&net.OpError{Op: "dial", Err: net.ErrClosed}), scope{storeWide: true}},
		{translateListError(&SignError{Status: http.StatusForbidden, Err: io.EOF}), scope{}},
	} {
		require.Equal(t, c.want, scope{MayBeAbsent(c.err), IsMisconfigured(c.err), IsStoreWideError(c.err)}, "%v", c.err)
	}
}

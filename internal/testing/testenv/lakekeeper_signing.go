package testenv

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"encoding/xml"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
)

// signRequest is a remote signing request, as defined by the REST specification.
type signRequest struct {
	Region  string              `json:"region"`
	URI     string              `json:"uri"`
	Method  string              `json:"method"`
	Headers map[string][]string `json:"headers"`
	Body    *string             `json:"body"`
}

// handleSign signs an S3 request if it only accesses objects of tables. As in Lakekeeper, they need not
// belong to the table in the path. The S3 server verifies the signature.
func (l *lakekeeper) handleSign(ctx context.Context, parts []string, body []byte) (int, any, *apiError) {
	l.mu.Lock()
	location := ""
	if len(parts) > 3 {
		location = l.locations[parts[3]]
	}
	permitted := slices.Collect(maps.Values(l.locations))
	l.mu.Unlock()

	var request signRequest
	if err := json.Unmarshal(body, &request); err != nil || request.Headers == nil || request.URI == "" {
		return 0, nil, &apiError{http.StatusUnprocessableEntity, "", "Failed to deserialize the JSON body into the target type"}
	}

	target, err := url.Parse(request.URI)
	switch {
	case !l.opts.RemoteSigning:
		return 0, nil, &apiError{http.StatusForbidden, "RemoteSigningDisabled", "Remote signing is disabled for this storage profile"}
	case location == "":
		return 0, nil, &apiError{http.StatusNotFound, "NoSuchTableLocationException", "no such table"}
	case request.Region != l.lake.Region:
		return 0, nil, &apiError{http.StatusBadRequest, "RegionMismatch", "Region does not match storage profile"}
	case err != nil:
		return 0, nil, &apiError{http.StatusBadRequest, "InvalidUri", err.Error()}
	case l.opts.IsOld && isListRequest(request.Method, target):
		return 0, nil, &apiError{http.StatusBadRequest, "UriNotS3", "URI does not match S3 host or path style"}
	}

	keys, apiErr := requestKeys(request, target)
	if apiErr = cmp.Or(apiErr, checkSignable(request, target)); apiErr != nil {
		return 0, nil, apiErr
	}
	for _, key := range keys {
		if !slices.ContainsFunc(permitted, func(dir string) bool { return strings.HasPrefix("s3:/"+key, dir+"/") }) {
			return 0, nil, &apiError{http.StatusBadRequest, "RequestUriMismatch", "Expected location " + location + " but request signing for s3:/" + key + "."}
		}
	}
	return l.signV4(ctx, request, target)
}

// checkSignable applies the signer's rules for a warehouse without a KMS key and without object tagging.
func checkSignable(request signRequest, target *url.URL) *apiError {
	header := http.Header{}
	for name, values := range request.Headers {
		header[http.CanonicalHeaderKey(name)] = values
	}
	query := target.Query()
	isRead := request.Method == http.MethodGet || request.Method == http.MethodHead

	switch {
	case header.Get("X-Amz-Copy-Source") != "":
		return &apiError{http.StatusForbidden, "CopyNotSignable", "copies are not signed"}
	case header.Get("X-Amz-Server-Side-Encryption-Aws-Kms-Key-Id") != "":
		return &apiError{http.StatusForbidden, "EncryptionNotSignable", "the warehouse has no KMS key"}
	case header.Get("X-Amz-Tagging") != "" || query.Has("tagging"):
		return &apiError{http.StatusForbidden, "ObjectTaggingNotSignable", "the warehouse does not allow object tagging"}
	case query.Has("versionId") && !isRead:
		return &apiError{http.StatusForbidden, "VersionChangeNotSignable", "changes of a version are not signed"}
	}
	return nil
}

// isListRequest reports whether a path-style request reads a bucket rather than an object.
func isListRequest(method string, target *url.URL) bool {
	return method == http.MethodGet && !strings.Contains(strings.Trim(target.Path, "/"), "/")
}

// requestKeys returns the objects that a request accesses, as /bucket/key.
func requestKeys(request signRequest, target *url.URL) ([]string, *apiError) {
	query := target.Query()
	switch {
	case request.Method == http.MethodPost && query.Has("delete"):
		if request.Body == nil {
			return nil, &apiError{http.StatusBadRequest, "DeleteWithoutBody", "Delete requests require a body"}
		}
		var batch struct {
			Keys []string `xml:"Object>Key"`
		}
		if err := xml.Unmarshal([]byte(*request.Body), &batch); err != nil || len(batch.Keys) == 0 {
			return nil, &apiError{http.StatusBadRequest, "InvalidDeleteBody", "No objects found in delete request"}
		}
		return mapStrings(batch.Keys, func(key string) string { return strings.TrimSuffix(target.Path, "/") + "/" + key }), nil
	case query.Has("list-type"):
		for name := range query {
			if !slices.Contains([]string{"list-type", "prefix", "continuation-token", "delimiter", "encoding-type", "fetch-owner", "max-keys", "start-after", "x-id"}, name) {
				return nil, &apiError{http.StatusBadRequest, "UnsupportedListParameter", "Unsupported query parameter for a list request: `" + name + "`"}
			}
		}
		return []string{strings.TrimSuffix(target.Path, "/") + "/" + query.Get("prefix")}, nil
	}
	return []string{target.Path}, nil
}

// signV4 signs a request with the object store's root credentials. The signature covers all headers
// except those that change between attempts.
func (l *lakekeeper) signV4(ctx context.Context, request signRequest, target *url.URL) (int, any, *apiError) {
	toSign := &http.Request{Method: request.Method, URL: target, Host: target.Host, Header: http.Header{}}
	response := map[string][]string{}
	for name, values := range request.Headers {
		response[name] = values
		if !slices.Contains([]string{"range", "x-amz-date", "amz-sdk-invocation-id", "amz-sdk-retry"}, strings.ToLower(name)) {
			toSign.Header[http.CanonicalHeaderKey(name)] = values
		}
	}

	payload := "UNSIGNED-PAYLOAD"
	if request.Body != nil {
		sum := sha256.Sum256([]byte(*request.Body))
		payload = hex.EncodeToString(sum[:])
	}
	toSign.Header.Set("X-Amz-Content-Sha256", payload)

	err := v4.NewSigner().SignHTTP(
		ctx, aws.Credentials{AccessKeyID: l.lake.AccessKey, SecretAccessKey: l.lake.SecretKey}, toSign,
		payload, "s3", request.Region, time.Now(), func(o *v4.SignerOptions) { o.DisableURIPathEscaping = true })
	if err != nil {
		return 0, nil, &apiError{http.StatusInternalServerError, "FailedToSignRequest", err.Error()}
	}

	for _, name := range []string{"X-Amz-Content-Sha256", "X-Amz-Date", "Authorization"} {
		response[strings.ToLower(name)] = toSign.Header[name]
	}
	response["Cache-Control"] = []string{"no-cache"} // Only in the body; the HTTP header is always "private".
	if request.Method == http.MethodGet || request.Method == http.MethodHead {
		response["Cache-Control"] = []string{"private"}
	}
	return http.StatusOK, map[string]any{"uri": request.URI, "headers": response}, nil
}

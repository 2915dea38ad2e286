package rest_test

import (
	"encoding/json"
	"maps"
	"net/http"
	"net/http/httputil"
	"net/url"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/catalog/registry"
	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/store"
	"compactor/internal/testing/catalogtest"
	"compactor/internal/testing/testenv"
)

// terminateTLS returns the settings of an https proxy in front of target.
func terminateTLS(t *testing.T, target string) (uri, caCert string) {
	t.Helper()
	u, err := url.Parse(target)
	require.NoError(t, err)
	proxy, transport := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: u.Scheme, Host: u.Host}), &http.Transport{DisableKeepAlives: true}
	proxy.Transport = transport
	server := testenv.NewTLSServer(t, proxy)
	return server.URL + u.Path, server.CACert
}

// setProperties returns a rule that adds properties to a section of the responses for a path suffix.
func setProperties(t *testing.T, suffix, section string, properties map[string]any) testenv.Rule {
	return testenv.Rule{
		Match: func(r *http.Request) bool { return strings.HasSuffix(r.URL.Path, suffix) },
		Action: testenv.RewriteResponse(func(status int, _ http.Header, body []byte) (int, []byte) {
			var response map[string]any
			require.NoError(t, json.Unmarshal(body, &response))
			merged := map[string]any{}
			if existing, ok := response[section].(map[string]any); ok {
				merged = existing
			}
			maps.Copy(merged, properties)
			response[section] = merged
			body, err := json.Marshal(response)
			require.NoError(t, err)
			return status, body
		}),
	}
}

func TestREST_RejectsDowngradeToHTTP(t *testing.T) {
	lake := testenv.NewLakekeeper(t, testenv.LakekeeperOptions{RemoteSigning: true})
	ident := catalogtest.CreateTable(t, catalogtest.Open(t, catalogtest.LakeOptions(lake, lake.CatalogURI)), lake.Namespace, "t")
	backend, plain := testenv.NewProxy(t, lake.CatalogURI), testenv.NewProxy(t, lake.CatalogURI)
	secure, caCert := terminateTLS(t, backend.URL)

	type properties = map[string]any
	config := func(p properties) testenv.Rule { return setProperties(t, "/v1/config", "overrides", p) }
	load := func(p properties) testenv.Rule { return setProperties(t, "/tables/t", "config", p) }
	redirect := func(suffix string) testenv.Rule {
		return testenv.Rule{
			Match: func(r *http.Request) bool { return strings.HasSuffix(r.URL.Path, suffix) },
			Action: testenv.RewriteResponse(func(_ int, h http.Header, _ []byte) (int, []byte) {
				h.Set("Location", plain.URL+suffix)
				return http.StatusTemporaryRedirect, nil
			}),
		}
	}
	signer := func(uri string) testenv.Rule {
		return load(properties{"signer.uri": uri, "s3.signer.uri": uri})
	}
	readMetadata := func(operator map[string]string, rules ...testenv.Rule) error {
		backend.ClearRules()
		for _, rule := range append(rules, config(properties{"uri": secure})) {
			backend.Handle(rule)
		}
		o := catalogtest.LakeOptions(lake, secure)
		o.Catalog.CACert, o.Catalog.Properties, o.Storage = caCert, operator, store.Options{}
		c, err := registry.Open(t.Context(), o)
		if err != nil {
			return err
		}
		defer func() { require.NoError(t, c.Close()) }()

		tbl, err := c.LoadTable(t.Context(), ident)
		if err != nil {
			return err
		}
		files, err := tbl.FS(t.Context())
		require.NoError(t, err)
		_, err = metadatafile.Read(files, tbl.MetadataLocation())
		return err
	}

	for name, rule := range map[string]testenv.Rule{
		"uri override":   config(properties{"uri": plain.URL}),
		"token server":   config(properties{"uri": secure, "oauth2-server-uri": plain.URL + "/v1/oauth/tokens"}),
		"redirect":       redirect("/tables/t"),
		"token redirect": redirect("/v1/oauth/tokens"),
		"remote signer":  signer(plain.URL),
		"GCS endpoint":   load(properties{"gcs.service.host": plain.URL}),
		"Azure endpoint": load(properties{"adls.connection-string.a": "BlobEndpoint=" + plain.URL + ";"}),
	} {
		err := readMetadata(nil, rule)
		require.ErrorContains(t, err, "downgrade from https to http", name)
		require.ErrorContains(t, err, "X-Forwarded-Proto", name)
		require.Zero(t, plain.Count(func(testenv.Request) bool { return true }), name)
	}

	require.NoError(t, readMetadata(map[string]string{"signer.uri": plain.URL}, signer(plain.URL)), "the operator chose the address")
	require.NotZero(t, plain.Count(isSignRequest))
}

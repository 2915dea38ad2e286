package store

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"sync"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/policy"
	"github.com/Azure/azure-sdk-for-go/sdk/azidentity"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/container"
	"github.com/aws/aws-sdk-go-v2/aws/retry"
)

// azureFactory creates a backend that accesses Azure Data Lake Storage through its Blob endpoint.
func (s *Store) azureFactory(_ context.Context, props map[string]string) (Backend, error) {
	clock, attempts := &serverClock{}, s.opts.S3.MaxAttempts
	conf := &container.ClientOptions{ClientOptions: azcore.ClientOptions{
		Transport:       &limitedClient{store: s, http: s.http, clock: clock},
		Retry:           policy.RetryOptions{MaxRetries: cmp.Or(int32(attempts-1), -1)},
		PerCallPolicies: []policy.Policy{retryHistoryPolicy{}},
		// Per-retry policies run after the policy that sets the token.
		PerRetryPolicies: []policy.Policy{copySourceAuthPolicy{}},
	}}
	tokenOptions := azcore.ClientOptions{Retry: policy.RetryOptions{MaxRetries: conf.Retry.MaxRetries, TryTimeout: s.opts.S3.credentialTimeout()}}

	var mu sync.Mutex
	opened := map[string]*container.Client{}
	open := func(authority string) (*container.Client, error) {
		mu.Lock()
		defer mu.Unlock()
		c, ok := opened[authority]
		if ok {
			return c, nil
		}
		c, err := newAzureClient(s.opts.Azure, props, authority, conf, tokenOptions)
		if err == nil {
			opened[authority] = c
		}
		return c, err
	}
	return s.newBackend(azureAPI{open}, retry.NewStandard(), S3Options{MaxAttempts: attempts}, clock), nil
}

// azureAuthority is the parsed authority of a location: container@account.host.
type azureAuthority struct {
	container, account, host string
}

func parseAzure(authority string) (azureAuthority, error) {
	name, host, found := strings.Cut(authority, "@")
	account, _, _ := strings.Cut(host, ".")
	if !found || name == "" || account == "" {
		return azureAuthority{}, fmt.Errorf("%q is not of the form container@account.dfs.core.windows.net", authority)
	}
	return azureAuthority{container: name, account: account, host: host}, nil
}

// url returns the URL of the container. By default, it uses the Blob endpoint that corresponds to
// the location's Data Lake endpoint.
func (p azureAuthority) url(endpoint string) string {
	endpoint = cmp.Or(endpoint, "https://"+strings.Replace(p.host, ".dfs.", ".blob.", 1))
	return strings.TrimRight(endpoint, "/") + "/" + p.container
}

// newAzureClient creates a container client. It uses the first available of the operator's
// credentials, vended credentials and Azure's default credential chain.
func newAzureClient(
	o AzureOptions, props map[string]string, authority string, conf *container.ClientOptions, tokenOptions azcore.ClientOptions,
) (c *container.Client, err error) {
	p, err := parseAzure(authority)
	if err != nil {
		return nil, err
	}

	hasCredentials := o != AzureOptions{Endpoint: o.Endpoint}
	if !hasCredentials {
		o = withVendedAzure(o, props, p)
	}
	if err := p.checkHost(o); err != nil {
		return nil, err
	}

	url := p.url(o.Endpoint)
	switch {
	case o.ConnectionString != "":
		c, err = container.NewClientFromConnectionString(o.ConnectionString, p.container, conf)
	case o.AccountKey != "":
		var key *container.SharedKeyCredential
		if key, err = container.NewSharedKeyCredential(o.AccountName, o.AccountKey); err == nil {
			c, err = container.NewClientWithSharedKeyCredential(url, key, conf)
		}
	case o.SASToken != "":
		c, err = container.NewClientWithNoCredential(url+"?"+strings.TrimPrefix(o.SASToken, "?"), conf)
	default:
		var token azcore.TokenCredential
		if token, err = azureTokenCredential(o, tokenOptions); err == nil {
			c, err = container.NewClient(url, token, conf)
		}
	}
	if err != nil {
		return nil, fmt.Errorf("create client for the Azure account %s: %w", p.account, err)
	}
	return c, nil
}

// azureTokenCredential returns the source of OAuth tokens. tokenOptions must set a timeout, or an
// unresponsive token server would block forever.
func azureTokenCredential(o AzureOptions, tokenOptions azcore.ClientOptions) (azcore.TokenCredential, error) {
	if !o.ManagedIdentity {
		return azidentity.NewDefaultAzureCredential(&azidentity.DefaultAzureCredentialOptions{ClientOptions: tokenOptions}) //nolint:wrapcheck // The caller names the account.
	}
	opts := &azidentity.ManagedIdentityCredentialOptions{ClientOptions: tokenOptions}
	if o.ClientID != "" {
		opts.ID = azidentity.ClientID(o.ClientID)
	}
	return azidentity.NewManagedIdentityCredential(opts) //nolint:wrapcheck // The caller names the account.
}

// withVendedAzure returns o with the credentials that the catalog vended for the account.
func withVendedAzure(o AzureOptions, props map[string]string, p azureAuthority) AzureOptions {
	for _, name := range []string{p.host, p.account} {
		setIfEmpty(&o.SASToken, props[propAzureToken+name])
		setIfEmpty(&o.ConnectionString, props["adls.connection-string."+name])
	}
	o.AccountName, o.AccountKey = props["adls.auth.shared-key.account.name"], props["adls.auth.shared-key.account.key"]
	o.ManagedIdentity = isTrue(props["adls.auth.managed-identity.enabled"])
	o.ClientID = props["adls.client-id"]
	return o
}

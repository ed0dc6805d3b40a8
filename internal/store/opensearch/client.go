// Package opensearch keeps the documents of a store in OpenSearch or Elasticsearch. It uses only
// requests that both engines support.
//
// Each generation (an initial load or a reindex) has its own index. The index name begins with the
// name of the alias that applications search.
package opensearch

import (
	"context"
	"net/http"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/awsiam"
	"github.com/kafkasync/kafkasync/internal/lib/engine"
	"github.com/kafkasync/kafkasync/internal/lib/renewed"
	"github.com/kafkasync/kafkasync/internal/lib/tlsclient"
	"github.com/kafkasync/kafkasync/source"
)

// Config holds the settings under stores[].opensearch in the configuration file.
type Config struct {
	URL      string // https://search:9200
	Index    string // the alias through which the documents are searched
	Settings string // JSON file with settings and mappings; optional
	Username string
	Password string                `json:"-"`
	APIKey   string                `json:"-"` // Elasticsearch's encoded API key; replaces Username
	CA       string                // file with additional trusted CA certificates; optional
	Client   tlsclient.Certificate // optional

	Separator string // between the alias and the time in the name of an index; default: "-"
	AWSRegion string // if set, requests are signed with AWS IAM credentials

	Vectors     []string // the fields under embed
	TenantField string   // "" unless the store has tenants

	// Columns returns the columns of the store's query, from which the mapping is derived. If it is
	// nil, the engine guesses all types.
	Columns func(ctx context.Context) ([]source.ResultColumn, error) `json:"-"`
}

// client is the engine's client with a store's credentials, and with advice in a store's terms.
// The error for a missing index is target.ErrDataLost.
type client struct {
	engine.Client

	cfg Config
	iam *awsiam.Signer // nil: requests are not signed

	username, password, apiKey func() string
}

func newClient(cfg Config) (*client, error) {
	trusted, err := tlsclient.NewConfig(cfg.CA, cfg.Client, strings.HasPrefix(cfg.URL, "https://"))
	if err != nil {
		return nil, err
	}

	c := &client{
		cfg:      cfg,
		username: renewed.Secret(cfg.Username),
		password: renewed.Secret(cfg.Password),
		apiKey:   renewed.Secret(cfg.APIKey),
	}
	c.Client = engine.Client{URL: cfg.URL, HTTP: engine.NewHTTPClient(trusted), Authorize: c.authorize, Explain: c.explain}

	if cfg.AWSRegion != "" {
		if cfg.Username != "" || cfg.APIKey != "" || strings.Contains(cfg.URL, "@") {
			return nil, &kafkasync.Fault{
				Class: kafkasync.Stop,
				What:  "the store sets both aws_iam_region and other credentials",
				Fix:   "remove username, password and api_key, and any credentials in url",
			}
		}
		c.iam = awsiam.New(cfg.AWSRegion)
	}
	return c, nil
}

func (c *client) authorize(ctx context.Context, request *http.Request, body []byte) error {
	switch {
	case c.iam != nil:
		return c.iam.SignOpenSearchRequest(ctx, request, body)
	case c.cfg.APIKey != "":
		request.Header.Set("Authorization", "ApiKey "+c.apiKey())
	case c.cfg.Username != "":
		request.SetBasicAuth(c.username(), c.password())
	}
	return nil
}

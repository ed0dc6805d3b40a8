// Package opensearch keeps the documents of a store in OpenSearch or Elasticsearch. It uses only
// requests that both engines support.
//
// Each generation (an initial load or a reindex) has its own index. The index name begins with the
// name of the alias that applications search.
package opensearch

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/awsiam"
	"github.com/kafkasync/kafkasync/internal/lib/proxy"
	"github.com/kafkasync/kafkasync/internal/lib/redial"
	"github.com/kafkasync/kafkasync/internal/lib/renewed"
	"github.com/kafkasync/kafkasync/internal/lib/tlsclient"
	"github.com/kafkasync/kafkasync/internal/store/target"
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

const (
	// requestTimeout bounds a request. An overloaded engine may take a long time for a bulk
	// request, but a silent connection must be replaced within a minute.
	requestTimeout = 55 * time.Second
	// connectTimeout is shorter than requestTimeout, so that an unreachable engine is not mistaken
	// for a slow one.
	connectTimeout = 15 * time.Second
)

// client sends requests to the engine.
type client struct {
	cfg  Config
	http *http.Client
	iam  *awsiam.Signer // nil: requests are not signed

	username, password, apiKey func() string
}

func newClient(cfg Config) (*client, error) {
	trusted, err := tlsclient.NewConfig(cfg.CA, cfg.Client, strings.HasPrefix(cfg.URL, "https://"))
	if err != nil {
		return nil, err
	}

	transport := &http.Transport{
		TLSClientConfig:     trusted,
		TLSHandshakeTimeout: connectTimeout,
		DialContext:         (&net.Dialer{Timeout: connectTimeout}).DialContext,
		MaxIdleConnsPerHost: 8,
		DisableCompression:  true, // responses are small; save the engine's CPU
	}
	// After a 301 or 302, net/http repeats a PUT as a GET, whose response would look like a deleted
	// index.
	noRedirect := func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }

	c := &client{
		cfg:      cfg,
		http:     &http.Client{Transport: redial.NewTransport(proxy.Use(transport)), CheckRedirect: noRedirect},
		username: renewed.Secret(cfg.Username),
		password: renewed.Secret(cfg.Password),
		apiKey:   renewed.Secret(cfg.APIKey),
	}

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

// send sends a request, and decodes the response into result unless result is nil. body is nil,
// JSON as bytes, or a value to encode. The error for a missing index is target.ErrDataLost.
//
// Until a restarting cluster has loaded its state, it reports every index as missing
// (elastic/elasticsearch issue 67497). A count fails with status 503 then, so it confirms the loss.
func (c *client) send(ctx context.Context, method, path string, body, result any) error {
	err := c.sendOnce(ctx, method, path, body, result)
	index, _, _ := strings.Cut(path[1:], "/")
	if !errors.Is(err, target.ErrDataLost) || strings.HasPrefix(index, "_") {
		return err
	}
	if err := c.sendOnce(ctx, http.MethodGet, "/"+index+"/_count", nil, nil); err != nil && !isRefusal(err) {
		return err
	}
	return c.sendOnce(ctx, method, path, body, result) // the state may have been loaded just now
}

func (c *client) sendOnce(ctx context.Context, method, path string, body, result any) error {
	ctx, cancel := withRequestTimeout(ctx)
	defer cancel()

	request, err := c.newRequest(ctx, method, path, body)
	if err != nil {
		return err
	}

	response, err := c.http.Do(request)
	if err != nil {
		return transportFault(ctx, request.URL, err)
	}
	answer, err := io.ReadAll(response.Body)
	if err := errors.Join(err, response.Body.Close()); err != nil {
		return transportFault(ctx, request.URL, err)
	}

	doing := fmt.Sprintf("calling the search engine at %s with %s %s", request.URL.Host, method, request.URL.Path)
	if response.StatusCode >= http.StatusMultipleChoices {
		return c.responseError(doing, response, answer)
	}

	switch result := result.(type) {
	case nil:
	case *json.RawMessage:
		*result = answer
	default:
		if err := json.Unmarshal(answer, result); err != nil {
			return fmt.Errorf("%s: the response is not from OpenSearch or Elasticsearch: %w", doing, err)
		}
	}
	return nil
}

// withRequestTimeout counts requestTimeout from the previous response on the request's connection,
// which may have been silent ever since. HTTP/1.1 has no ping to tell that from a slow engine. A
// busy engine's connections are hardly idle, and the retry after a timeout gets a new one.
func withRequestTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	deadline := time.Now().Add(requestTimeout)
	timer := time.AfterFunc(requestTimeout, func() { cancel(errTimeout) })
	trace := &httptrace.ClientTrace{GotConn: func(conn httptrace.GotConnInfo) { timer.Reset(time.Until(deadline) - conn.IdleTime) }}
	return httptrace.WithClientTrace(ctx, trace), func() { timer.Stop(); cancel(nil) }
}

func (c *client) newRequest(ctx context.Context, method, path string, body any) (*http.Request, error) {
	text, encoded := body.([]byte)
	if !encoded && body != nil {
		var err error
		if text, err = json.Marshal(body); err != nil {
			return nil, fmt.Errorf("encoding a request for %s: %w", path, err)
		}
	}

	request, err := http.NewRequestWithContext(ctx, method, strings.TrimRight(c.cfg.URL, "/")+path, bytes.NewReader(text))
	if err != nil {
		// Omit err: it contains the URL, which may contain a password.
		return nil, errors.New("the url of the search engine is invalid")
	}
	if len(text) > 0 {
		request.Header.Set("Content-Type", "application/json")
	}

	switch {
	case c.iam != nil: // last, because the signature covers the headers
		return request, c.iam.SignOpenSearchRequest(ctx, request, text)
	case c.cfg.APIKey != "":
		request.Header.Set("Authorization", "ApiKey "+c.apiKey())
	case c.cfg.Username != "":
		request.SetBasicAuth(c.username(), c.password())
	}
	return request, nil
}

// Package opensearch keeps the documents of a store in OpenSearch or Elasticsearch. It uses only requests that both engines support.
//
// Each fill (an initial load or a reindex) has its own index. The index name begins with the name of the alias that applications
// search.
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
	"strings"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/awsiam"
	"github.com/kafkasync/kafkasync/internal/store"
	"github.com/kafkasync/kafkasync/source"
)

// Config holds the settings under stores[].opensearch in the configuration file.
type Config struct {
	URL      string // https://search:9200
	Index    string // the alias through which the documents are searched
	Settings string // path of a JSON file with settings and mappings; "": none
	Username string
	Password string `json:"-"`
	APIKey   string `json:"-"` // of Elasticsearch, encoded, in place of a username
	CA       string // path of a file with the certificates that are trusted beside those of the system; "": none

	AWSRegion string // sign requests with AWS IAM credentials for this region; "": do not

	// Columns returns the columns of the store's query, from which the mapping is derived. nil: the engine guesses all types.
	Columns func(ctx context.Context) ([]source.ResultColumn, error) `json:"-"`
}

const (
	// requestTimeout bounds a request. An engine that is overloaded may need long for a bulk.
	requestTimeout = time.Minute
	// connectTimeout is shorter, so that an unreachable engine is not taken for a slow one.
	connectTimeout = 15 * time.Second
)

// client sends requests to the engine.
type client struct {
	cfg  Config
	http *http.Client
	iam  *awsiam.Signer // nil: requests are not signed
}

func newClient(cfg Config) (*client, error) {
	trusted, err := store.Trust(cfg.CA)
	if err != nil {
		return nil, err
	}
	transport := &http.Transport{
		Proxy: http.ProxyFromEnvironment, TLSClientConfig: trusted, MaxIdleConnsPerHost: 8, IdleConnTimeout: time.Minute,
		DialContext: (&net.Dialer{Timeout: connectTimeout}).DialContext, TLSHandshakeTimeout: connectTimeout,
		DisableCompression: true, // the answers are small, and the engine's time is better spent on documents
	}
	// After a 301 or 302, net/http repeats a PUT as a GET, and the answer to that reads as "the index was deleted".
	noRedirect := func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	c := &client{cfg: cfg, http: &http.Client{Transport: transport, CheckRedirect: noRedirect}}
	if cfg.AWSRegion != "" {
		if cfg.Username != "" || cfg.APIKey != "" || strings.Contains(cfg.URL, "@") {
			return nil, &kafkasync.Fault{
				Class: kafkasync.Stop, What: "the store sets both aws_iam_region and other credentials", Fix: "remove username, " +
					"password and api_key, and any credentials in url",
			}
		}
		c.iam = awsiam.New(cfg.AWSRegion)
	}
	return c, nil
}

// send sends a request, and reads the answer into result if that is not nil. body is nil, JSON as bytes, or a value to be encoded. The error
// for an index that does not exist is store.ErrLost.
func (c *client) send(ctx context.Context, method, path string, body, result any) error {
	ctx, cancel := context.WithTimeoutCause(ctx, requestTimeout, errTimeout)
	defer cancel()
	request, err := c.request(ctx, method, path, body)
	if err != nil {
		return err
	}
	doing := fmt.Sprintf("calling the search engine at %s with %s %s", request.URL.Host, method, request.URL.Path)
	response, err := c.http.Do(request)
	if err != nil {
		return transportFault(ctx, request.URL.Host, err)
	}
	answer, err := io.ReadAll(response.Body)
	if err := errors.Join(err, response.Body.Close()); err != nil {
		return transportFault(ctx, request.URL.Host, err)
	}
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

func (c *client) request(ctx context.Context, method, path string, body any) (*http.Request, error) {
	text, encoded := body.([]byte)
	if !encoded && body != nil {
		var err error
		if text, err = json.Marshal(body); err != nil {
			return nil, fmt.Errorf("encoding a request for %s: %w", path, err)
		}
	}
	request, err := http.NewRequestWithContext(ctx, method, strings.TrimRight(c.cfg.URL, "/")+path, bytes.NewReader(text))
	if err != nil {
		return nil, errors.New("the url of the search engine is invalid") // err has the URL, which may hold a password
	}
	if len(text) > 0 {
		request.Header.Set("Content-Type", "application/json")
	}
	switch {
	case c.iam != nil: // last, because the signature covers the headers
		return request, c.iam.SignSearch(ctx, request, text)
	case c.cfg.APIKey != "":
		request.Header.Set("Authorization", "ApiKey "+c.cfg.APIKey)
	case c.cfg.Username != "":
		request.SetBasicAuth(c.cfg.Username, c.cfg.Password)
	}
	return request, nil
}

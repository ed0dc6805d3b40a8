// Package engine is a client of the search engines OpenSearch and Elasticsearch. It uses only
// requests that both support. A store's target and the Go library's destination share it.
package engine

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/lockout"
	"github.com/kafkasync/kafkasync/internal/lib/proxy"
	"github.com/kafkasync/kafkasync/internal/lib/redial"
)

const (
	// RequestTimeout bounds a request. An overloaded engine may take a long time for a bulk
	// request, but a silent connection must be replaced within a minute.
	RequestTimeout = 55 * time.Second
	// connectTimeout is shorter than RequestTimeout, so that an unreachable engine is not mistaken
	// for a slow one.
	connectTimeout = 15 * time.Second
)

// Client sends requests to an engine.
type Client struct {
	URL  string
	HTTP *http.Client // see NewHTTPClient
	// Authorize adds the credentials to a request that is otherwise complete. It may be nil.
	Authorize func(ctx context.Context, request *http.Request, body []byte) error
	// Explain words the error of a request for the client's user. It may be nil.
	Explain func(error) error

	anyShard atomic.Bool  // the engine rejects preference=_primary
	window   atomic.Int64 // see SearchPage; 0 until an index has refused a size
	deletes  deleteCounts
}

// NewHTTPClient returns the HTTP client for an engine. trusted may be nil.
func NewHTTPClient(trusted *tls.Config) *http.Client {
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
	return &http.Client{Transport: &lockout.Transport{Next: redial.NewTransport(proxy.Use(transport))}, CheckRedirect: noRedirect}
}

// Path returns the path of a request about an index or an alias.
func Path(index, rest string) string { return "/" + url.PathEscape(index) + rest }

// Send sends a request, and decodes the response into result unless result is nil. body is nil,
// JSON as bytes, or a value to encode. A failed request is a *ConnectionError or a *ResponseError.
func (c *Client) Send(ctx context.Context, method, path string, body, result any) error {
	err := c.sendConfirmingMissingIndex(ctx, method, path, body, result)
	if err != nil && c.Explain != nil {
		return c.Explain(err)
	}
	return err
}

// Until a restarting cluster has loaded its state, it reports every index as missing
// (elastic/elasticsearch issue 67497). A count fails with status 503 then, so it confirms the loss.
func (c *Client) sendConfirmingMissingIndex(ctx context.Context, method, path string, body, result any) error {
	err := c.sendOnce(ctx, method, path, body, result)
	index, _, _ := strings.Cut(path[1:], "/")
	if !HasType(err, IndexNotFound) || strings.HasPrefix(index, "_") {
		return err
	}

	err = c.sendOnce(ctx, http.MethodGet, "/"+index+"/_count", nil, nil)
	if err != nil && (!IsRefusal(err) || HasType(err, IndexNotFound)) {
		return err
	}
	return c.sendOnce(ctx, method, path, body, result) // the state may have been loaded just now
}

func (c *Client) sendOnce(ctx context.Context, method, path string, body, result any) error {
	ctx, cancel := withRequestTimeout(ctx)
	defer cancel()

	request, err := c.newRequest(ctx, method, path, body)
	if err != nil {
		return err
	}

	response, err := c.HTTP.Do(request)
	if err != nil {
		return newConnectionError(ctx, request.URL, err)
	}
	answer, err := io.ReadAll(response.Body)
	if err := errors.Join(err, response.Body.Close()); err != nil {
		return newConnectionError(ctx, request.URL, err)
	}

	doing := fmt.Sprintf("calling the search engine at %s with %s %s", request.URL.Host, method, request.URL.Path)
	if response.StatusCode >= http.StatusMultipleChoices {
		return newResponseError(doing, response, answer)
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

// withRequestTimeout counts RequestTimeout from the previous response on the request's connection,
// which may have been silent ever since. HTTP/1.1 has no ping to tell that from a slow engine. A
// busy engine's connections are hardly idle, and the retry after a timeout gets a new one.
func withRequestTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	deadline := time.Now().Add(RequestTimeout)
	timer := time.AfterFunc(RequestTimeout, func() { cancel(ErrTimeout) })
	trace := &httptrace.ClientTrace{GotConn: func(conn httptrace.GotConnInfo) { timer.Reset(time.Until(deadline) - conn.IdleTime) }}
	return httptrace.WithClientTrace(ctx, trace), func() { timer.Stop(); cancel(nil) }
}

func (c *Client) newRequest(ctx context.Context, method, path string, body any) (*http.Request, error) {
	text, encoded := body.([]byte)
	if !encoded && body != nil {
		var err error
		if text, err = json.Marshal(body); err != nil {
			return nil, fmt.Errorf("encoding a request for %s: %w", path, err)
		}
	}

	request, err := http.NewRequestWithContext(ctx, method, strings.TrimRight(c.URL, "/")+path, bytes.NewReader(text))
	if err != nil {
		// Omit err: it contains the URL, which may contain a password.
		return nil, errors.New("the url of the search engine is invalid")
	}
	if len(text) > 0 {
		request.Header.Set("Content-Type", "application/json")
	}

	if c.Authorize == nil {
		return request, nil
	}
	return request, c.Authorize(ctx, request, text) // last, because a signature covers the headers
}

// Package client is the HTTP client of the admin API. It fails over between the nodes of a cluster.
package client

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/lib/handshake"
	"github.com/kafkasync/kafkasync/internal/lib/redial"
)

const (
	// responseTimeout is longer than a node's own timeout for the leader's response.
	responseTimeout  = 10 * time.Second
	commandTimeout   = 35 * time.Second // the node answers a command within 30 s
	maxIdleConns     = 32               // the stores of a process report concurrently
	maxResponseBytes = 64 << 20
)

// Client sends HTTP requests to one node of a cluster. Any node responds for the whole cluster.
type Client struct {
	HTTP *http.Client // sends the requests

	scheme     string
	address    string   // host:port of the current node
	others     []string // nodes to try if the current one does not respond; see queryWithFailover
	readToken  string   // for reading
	writeToken string   // for commands
}

// New returns a client for the nodes at addresses or, if there are none, for the node at
// http.listen. It uses the tokens and the certificate of cfg for all nodes.
func New(cfg config.HTTP, addresses ...string) (*Client, error) {
	return NewWithDialer(cfg, &net.Dialer{Timeout: responseTimeout}, addresses...)
}

// Dialer opens connections. It is implemented by *net.Dialer.
type Dialer interface {
	DialContext(ctx context.Context, network, address string) (net.Conn, error)
}

// NewWithDialer is like New, on another network.
func NewWithDialer(cfg config.HTTP, dialer Dialer, addresses ...string) (*Client, error) {
	c := &Client{scheme: "http", readToken: cfg.ReadToken, writeToken: cfg.Token, address: dialAddress(cfg.Listen)}
	if len(addresses) > 0 {
		c.address, c.others = addresses[0], addresses[1:]
	}

	// Neither transport uses a proxy: nodes are on the local network.
	var transport http.RoundTripper = newTokenTransport(dialer, cfg.Token, cfg.ReadToken)
	if cfg.TLS.Cert != "" {
		c.scheme = "https"
		t, err := loadCertTrust(cfg.TLS.Cert, len(addresses) == 0)
		if err != nil {
			return nil, err
		}
		transport = redial.NewTransport(&http.Transport{DialTLSContext: t.tlsDialer(dialer), MaxIdleConnsPerHost: maxIdleConns})
	}

	c.HTTP = &http.Client{
		Transport: transport,
		Timeout:   responseTimeout,
		// Nodes do not redirect, and any other server must not get the token.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	return c, nil
}

// dialAddress converts a listen address to a dial address: a wildcard host becomes loopback.
func dialAddress(listen string) string {
	host, port, err := net.SplitHostPort(listen)
	switch {
	case err != nil:
		return listen
	case host == "" || host == "0.0.0.0":
		host = "127.0.0.1"
	case host == "::":
		host = "::1"
	}
	return net.JoinHostPort(host, port)
}

// Get requests path and returns the response body. Any status other than 200 is an error.
func (c *Client) Get(ctx context.Context, path string) ([]byte, error) {
	code, body, err := c.send(ctx, http.MethodGet, path, c.readToken, nil)
	switch {
	case err != nil:
		return nil, err
	case code == http.StatusOK:
		return body, nil
	case code == http.StatusUnauthorized:
		return nil, c.wrongTokenError(c.readToken)
	default:
		return nil, c.unexpectedStatusError(code, path, body)
	}
}

// send sends a request and returns the response. path is already escaped, and may end with a query.
// body is JSON. If the node does not respond, the error is a Fault.
func (c *Client) send(ctx context.Context, method, path, token string, body []byte) (code int, answer []byte, err error) {
	path, query, _ := strings.Cut(path, "?")
	plain, err := url.PathUnescape(path)
	if err != nil {
		return 0, nil, fmt.Errorf("querying the node at %s: %w", c.address, err)
	}

	target := url.URL{Scheme: c.scheme, Host: c.address, Path: plain, RawPath: path, RawQuery: query}
	req, err := http.NewRequestWithContext(ctx, method, target.String(), bytes.NewReader(body))
	if err != nil {
		return 0, nil, fmt.Errorf("querying the node at %s: %w", c.address, err)
	}

	asking := *c.HTTP
	if method != http.MethodGet {
		asking.Timeout = commandTimeout
		req.Header.Set("Content-Type", "application/json")
	}
	if token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}

	resp, err := asking.Do(req)
	switch {
	case errors.Is(err, handshake.ErrWrongToken):
		return 0, nil, c.wrongTokenError(token)
	case errors.Is(err, handshake.ErrNoToken):
		return 0, nil, c.noTokenError()
	case err != nil:
		return 0, nil, c.noResponseFault(err)
	}

	answer, err = io.ReadAll(io.LimitReader(resp.Body, maxResponseBytes))
	if err := errors.Join(err, resp.Body.Close()); err != nil {
		return 0, nil, fmt.Errorf("reading the response of the node at %s: %w", c.address, err)
	}
	return resp.StatusCode, answer, nil
}

func (c *Client) unexpectedStatusError(code int, path string, body []byte) error {
	return fmt.Errorf("the node at %s responded to %s with HTTP %d %s: %.200s",
		c.address, path, code, http.StatusText(code), strings.TrimSpace(string(body)))
}

// isTLSError reports whether a node responded, but the TLS handshake failed.
func isTLSError(err error) bool { return fixForTLSError(err) != "" }

// noResponseFault returns the error for a request that got no response.
func (c *Client) noResponseFault(err error) error {
	if failed, ok := errors.AsType[*url.Error](err); ok {
		err = failed.Err // drop the URL: the Fault has the address
	}

	fault := &kafkasync.Fault{
		What:        noResponsePrefix + c.address,
		Err:         err,
		Unreachable: true,
		Fix:         "start a node with 'kafkasync run', or select another node with --address HOST:PORT",
	}
	if fix := fixForTLSError(err); fix != "" {
		fault.What = "a node responds at " + c.address + ", but the TLS handshake failed"
		fault.Fix = fix
	}
	return fault
}

// Execute sends an admin command and returns its result.
func (c *Client) Execute(ctx context.Context, path string, command any) (api.Result, error) {
	if c.writeToken == "" {
		return api.Result{}, &kafkasync.Fault{
			What: "admin commands need http.token, which the config file does not set",
			Fix:  "set http.token in the node's config file, restart the node, and pass that file with -c FILE",
		}
	}

	body, err := json.Marshal(command)
	if err != nil {
		return api.Result{}, fmt.Errorf("encoding the command: %w", err)
	}

	return onReadyNode(ctx, c, func(node *Client) (api.Result, error) { return node.post(ctx, path, body) })
}

func (c *Client) post(ctx context.Context, path string, body []byte) (api.Result, error) {
	code, answer, err := c.send(ctx, http.MethodPost, path, c.writeToken, body)
	if err != nil {
		return api.Result{}, err
	}

	var result api.Result
	if code == http.StatusOK {
		if err := json.Unmarshal(answer, &result); err != nil {
			return result, fmt.Errorf("reading the result: the server at %s is not a kafkasync node: %w", c.address, err)
		}
		return result, nil
	}
	return result, c.refusalError(code, path, answer)
}

// refusalError converts the response to a rejected command into an error.
func (c *Client) refusalError(code int, path string, answer []byte) error {
	var failure api.Failure
	switch err := json.Unmarshal(answer, &failure); {
	case err == nil && failure.Error != "":
		refusal := &api.Refusal{Code: code, Fault: kafkasync.Fault{What: failure.Error, Risk: failure.Risk, Fix: failure.Fix}}
		if code == api.OtherFormat {
			return declinedError{refusal}
		}
		return refusal
	case code == http.StatusForbidden:
		return c.noTokenError()
	case code == http.StatusUnauthorized:
		return c.wrongTokenError(c.writeToken)
	default:
		return c.unexpectedStatusError(code, path, answer)
	}
}

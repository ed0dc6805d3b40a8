// Package webhook sends the documents of a store to an HTTP endpoint (the target http).
// docs/guides/store-http.md is its contract.
package webhook

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"strings"
	"sync/atomic"
	"time"
	"unicode"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/internal/lib/lockout"
	"github.com/kafkasync/kafkasync/internal/lib/proxy"
	"github.com/kafkasync/kafkasync/internal/lib/redial"
	"github.com/kafkasync/kafkasync/internal/lib/renewed"
	"github.com/kafkasync/kafkasync/internal/lib/tlsclient"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// Config holds the settings under stores[].http in the configuration file.
type Config struct {
	URL   string // receives every request, by POST
	Token string // sent as "Authorization: Bearer TOKEN"; optional
	CA    string // file with additional trusted CA certificates; optional

	Client tlsclient.Certificate // optional
}

const (
	// connections is how many requests a process sends concurrently. It is low because each request
	// occupies a thread of the receiving web application, which may have only a few.
	connections = target.Writers
	// timeout limits the duration of a request, including reading the response. Waiting for a free
	// connection slot does not count.
	timeout = 30 * time.Second
	// maxSweepTimeout limits the timeout of delete_older, which adapts to the receiver.
	maxSweepTimeout = time.Hour
	// maxResponseBytes is how much of a response is read. It suffices even if the receiver rejects
	// every document of a request, and gives a long reason for each.
	maxResponseBytes = 4 << 20
)

// receiver is the client for the application's HTTP endpoint. It implements target.Writer and
// target.OwnerRegistry.
type receiver struct {
	cfg    Config
	token  func() string
	store  string
	host   string // for errors, because the rest of the URL may be secret
	client *http.Client
	slots  chan struct{} // semaphore for requests in flight

	lastSweep atomic.Int64 // the duration of the last delete_older, even if it has failed
	sender    atomic.Pointer[sender]
}

// The store finds these optional interfaces by type assertion.
var _ interface {
	io.Closer
	target.Signer
} = (*receiver)(nil)

// New returns the target without connecting. name is the store's name, which every request carries.
// The Writer is an io.Closer, which closes the connections.
func New(cfg Config, name string) (target.Target, error) {
	token := renewed.Secret(cfg.Token)
	u, err := url.Parse(cfg.URL)
	switch {
	case err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "":
		return target.Target{}, errors.New("the url of the http target is invalid: expected http://HOST/PATH or https://HOST/PATH")
	case cfg.CA != "" && u.Scheme != "https":
		return target.Target{}, errors.New("the http target sets ca, but its url does not use TLS: use https://")
	case strings.ContainsFunc(token(), unicode.IsControl):
		return target.Target{}, errors.New("the token of the http target contains a line break or another control character, " +
			"which is not allowed in an HTTP header")
	}

	transport := proxy.Use(http.DefaultTransport.(*http.Transport).Clone())
	transport.MaxIdleConnsPerHost = connections
	if transport.TLSClientConfig, err = tlsclient.NewConfig(cfg.CA, cfg.Client, u.Scheme == "https"); err != nil {
		return target.Target{}, err
	}

	// A redirect would turn the POST into a GET, whose response would look like a success.
	noRedirect := func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	r := &receiver{
		cfg:    cfg,
		token:  token,
		store:  name,
		host:   u.Host,
		client: &http.Client{Transport: &lockout.Transport{Next: redial.NewTransport(transport), Realm: u.Path}, CheckRedirect: noRedirect},
		slots:  make(chan struct{}, connections),
	}
	r.sender.Store(&sender{})
	return target.Target{Writer: r, Owners: r}, nil
}

// Close closes the connections.
func (r *receiver) Close() error {
	r.client.CloseIdleConnections()
	return nil
}

// errTooLarge is the error for status 413.
var errTooLarge = errors.New("413 Request Entity Too Large")

// post sends a request, and returns the reasons for the documents that the receiver rejects.
func (r *receiver) post(ctx context.Context, body []byte, limit time.Duration) (rejected map[string]string, err error) {
	doing := "sending a request to " + r.host
	select {
	case r.slots <- struct{}{}:
		defer func() { <-r.slots }()
	case <-ctx.Done():
		return nil, fmt.Errorf("%s: %w", doing, context.Cause(ctx))
	}

	request, err := http.NewRequestWithContext(ctx, http.MethodPost, r.cfg.URL, bytes.NewReader(body))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", doing, stripURLFromError(err))
	}
	request.Header = http.Header{"Content-Type": {"application/json"}, "Accept": {"application/json"}, "User-Agent": {"kafkasync"}}
	// Mark the request as idempotent, so that net/http retries it if the receiver has just closed
	// the connection. A header with a nil value is not sent: see the documentation of
	// http.Transport.
	request.Header["Idempotency-Key"] = nil
	if r.cfg.Token != "" {
		request.Header.Set("Authorization", "Bearer "+r.token())
	}

	client := *r.client
	client.Timeout = limit

	sent := time.Now()
	response, err := client.Do(request)
	if err != nil {
		cause := stripURLFromError(err)
		fault := &kafkasync.Fault{
			Class:       kafkasync.Wait,
			What:        doing,
			Operation:   doing,
			Cause:       cause.Error(),
			Err:         cause,
			Unreachable: !errors.As(err, new(*tls.CertificateVerificationError)),
			Fix: cmp.Or(tlsclient.Advice(err, request.URL.Scheme == "https", "https"),
				"start the receiver, or correct the store's url in the config file"),
		}
		if fault.Unreachable {
			fault.Kind = faultkind.TargetUnreachable
		}
		if os.IsTimeout(err) { // one cause, whether it hits the connection or the response
			fault.What = "the receiver at " + r.host + " does not respond"
			fault.Operation, fault.Cause = "", ""
			fault.Err = &condition.TimeoutError{Since: sent, Err: cause}
		}

		proxy.Explain(fault, request.URL, 0)
		return nil, fault
	}

	responseBody, err := io.ReadAll(io.LimitReader(response.Body, maxResponseBytes))
	if err := errors.Join(err, response.Body.Close()); err != nil {
		return nil, fmt.Errorf("%s: %w", doing, err)
	}
	if owner := ownerIn(response.StatusCode, responseBody); owner != "" {
		return nil, otherOwnerError{owner}
	}
	if response.StatusCode/100 != 2 {
		err := statusError(request.URL, response.StatusCode, responseBody)
		return nil, fmt.Errorf("%s: %w", doing, target.WithHTTPStatus(err, response.StatusCode, response.Header))
	}

	var parsed struct {
		Rejected rejections `json:"refused"`
	}
	if len(bytes.TrimSpace(responseBody)) > 0 && json.Unmarshal(responseBody, &parsed) != nil {
		return nil, r.protocolError("responds with an unexpected body", string(responseBody))
	}
	return parsed.Rejected, nil
}

// rejections holds the reasons for rejected documents, by ID.
type rejections map[string]string

// UnmarshalJSON also accepts an empty array, which is how PHP's json_encode writes an empty map.
func (r *rejections) UnmarshalJSON(text []byte) error {
	var list []any
	if json.Unmarshal(text, &list) == nil && len(list) == 0 {
		return nil
	}
	return json.Unmarshal(text, (*map[string]string)(r))
}

// statusError returns the error for a response whose status is not 2xx.
func statusError(address *url.URL, status int, responseBody []byte) error {
	fault := &kafkasync.Fault{Class: kafkasync.Wait, What: fmt.Sprintf("the receiver responds with %d %s", status, http.StatusText(status))}
	switch {
	case status == http.StatusRequestEntityTooLarge:
		return errTooLarge
	case status == http.StatusUnauthorized || status == http.StatusForbidden:
		fault.Fix = "correct the store's token in the config file"
	case status/100 == 3 || status == http.StatusNotFound || status == http.StatusMethodNotAllowed:
		fault.Fix = "set the store's url to the address that accepts the POST; redirects are not followed"
	case status == http.StatusTooManyRequests || status == http.StatusServiceUnavailable:
		fault.Class = kafkasync.Retry
	default:
		fault.Fix = cmp.Or(tlsclient.ResponseAdvice(responseBody),
			"check the receiver's log; to reject individual documents, "+
				"the receiver must respond with 200 and list them (docs/guides/store-http.md)")
	}
	proxy.Explain(fault, address, status)

	// Quote the start of the body, unless it is HTML, whose start says nothing useful.
	if text := truncateToOneLine(string(responseBody), 200); text != "" && text[0] != '<' && fault.Err == nil {
		fault.Err = errors.New(text)
	}

	// Status 403 or 404 can be about a document: a firewall dislikes its text, or a lookup fails.
	switch status {
	case http.StatusUnauthorized, http.StatusMethodNotAllowed, http.StatusProxyAuthRequired:
		return target.OutageError{Err: fault}
	}
	return fault
}

// protocolError returns the error for a 2xx response that violates the contract. Such a response
// may mean that the URL points to the wrong application.
func (r *receiver) protocolError(violation, quoted string) error {
	return &kafkasync.Fault{
		Class: kafkasync.Wait,
		What:  r.host + " " + violation,
		Err:   fmt.Errorf("%q", truncateToOneLine(quoted, 100)),
		Fix: `correct the store's url, or make the receiver respond with an empty body or with {"refused": {"ID": "reason"}} ` +
			"(docs/guides/store-http.md)",
	}
}

func stripURLFromError(err error) error {
	if failed, ok := errors.AsType[*url.Error](err); ok {
		return failed.Err
	}
	return err
}

// truncateToOneLine returns the first characters of text, on one line.
func truncateToOneLine(text string, maxLength int) string {
	return strings.Join(strings.Fields(fmt.Sprintf("%.*s", maxLength, text)), " ")
}

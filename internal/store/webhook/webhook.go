// Package webhook sends the documents of a store to an HTTP endpoint (the target http). docs/store-http.md is its contract.
package webhook

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"
	"unicode"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/store"
)

// Config holds the settings under stores[].http in the configuration file.
type Config struct {
	URL   string // gets every request, by POST
	Token string // is sent as "Authorization: Bearer TOKEN"; "": none
	CA    string // path of a file with the certificates that are trusted beside those of the system; "": none
}

const (
	// connections is how many requests a process sends at the same time. Each takes a thread of the application, which has few.
	connections = 4
	// timeout bounds a request, from the moment it has its turn to the end of the answer.
	timeout = 30 * time.Second
	// maxAnswer is how much of an answer is read: enough to refuse each document of a request with a long reason.
	maxAnswer = 4 << 20
)

// receiver implements store.Writer.
type receiver struct {
	cfg    Config
	store  string
	host   string // names the receiver in errors, because the rest of its URL may be a secret
	client *http.Client
	turns  chan struct{} // has an element for each request that is under way
}

// New connects to nothing. name is that of the store, which every request carries. The Writer is an io.Closer, which closes the connections.
func New(cfg Config, name string) (store.Target, error) {
	u, err := url.Parse(cfg.URL)
	switch {
	case err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "":
		return store.Target{}, errors.New("the url of the http target is invalid: expected http://HOST/PATH or https://HOST/PATH")
	case cfg.CA != "" && u.Scheme != "https":
		return store.Target{}, errors.New("the http target sets ca, but its url does not use TLS: use https://")
	case strings.ContainsFunc(cfg.Token, unicode.IsControl):
		return store.Target{}, errors.New("the token of the http target contains a line break or another control character, " +
			"which is not allowed in an HTTP header")
	}
	transport := http.DefaultTransport.(*http.Transport).Clone()
	transport.MaxIdleConnsPerHost = connections
	if transport.TLSClientConfig, err = store.Trust(cfg.CA); err != nil {
		return store.Target{}, err
	}
	// A redirect would turn the POST into a GET, and the page that answers it would pass for a success.
	stay := func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	client := &http.Client{Transport: transport, Timeout: timeout, CheckRedirect: stay}
	return store.Target{Writer: &receiver{cfg, name, u.Host, client, make(chan struct{}, connections)}}, nil
}

// Close closes the connections.
func (r *receiver) Close() error {
	r.client.CloseIdleConnections()
	return nil
}

// errTooLarge is the answer 413.
var errTooLarge = errors.New("413 Request Entity Too Large")

// post sends a request, and returns the reasons of the documents that the receiver refuses.
func (r *receiver) post(ctx context.Context, body []byte) (refused map[string]string, err error) {
	doing := "sending a request to " + r.host
	select {
	case r.turns <- struct{}{}:
		defer func() { <-r.turns }()
	case <-ctx.Done():
		return nil, fmt.Errorf("%s: %w", doing, context.Cause(ctx))
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, r.cfg.URL, bytes.NewReader(body))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", doing, withoutURL(err))
	}
	request.Header = http.Header{"Content-Type": {"application/json"}, "Accept": {"application/json"}, "User-Agent": {"kafkasync"}}
	request.Header["Idempotency-Key"] = nil // is not sent, but lets Go repeat a request on a connection that the receiver has just closed
	if r.cfg.Token != "" {
		request.Header.Set("Authorization", "Bearer "+r.cfg.Token)
	}
	response, err := r.client.Do(request)
	if err != nil {
		fault := &kafkasync.Fault{Class: kafkasync.Wait, What: doing, Err: withoutURL(err), Unreachable: true, Fix: "start the receiver, " +
			"or correct the store's url in the config file"}
		if _, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
			fault.Unreachable, fault.Fix = false, "set the store's ca to the path of a file with the CA certificate"
		}
		return nil, fault
	}
	answer, err := io.ReadAll(io.LimitReader(response.Body, maxAnswer))
	if err := errors.Join(err, response.Body.Close()); err != nil {
		return nil, fmt.Errorf("%s: %w", doing, err)
	}
	if response.StatusCode/100 != 2 {
		return nil, fmt.Errorf("%s: %w", doing, failure(response.StatusCode, answer))
	}
	var said struct {
		Refused refusals `json:"refused"`
	}
	if len(bytes.TrimSpace(answer)) > 0 && json.Unmarshal(answer, &said) != nil {
		return nil, r.misunderstood(fmt.Sprintf("responds with an unexpected body: %q", shorten(string(answer), 100)))
	}
	return said.Refused, nil
}

// refusals holds the reasons of refused documents by ID.
type refusals map[string]string

// UnmarshalJSON also takes an empty array, which is how PHP's json_encode writes an empty map.
func (r *refusals) UnmarshalJSON(text []byte) error {
	var list []any
	if json.Unmarshal(text, &list) == nil && len(list) == 0 {
		return nil
	}
	return json.Unmarshal(text, (*map[string]string)(r))
}

// failure returns the error for an answer that is no success.
func failure(status int, answer []byte) error {
	fault := &kafkasync.Fault{Class: kafkasync.Wait, What: fmt.Sprintf("the receiver responds with %d %s", status, http.StatusText(status))}
	if text := shorten(string(answer), 200); text != "" && text[0] != '<' { // a page of HTML begins with nothing that helps
		fault.What += ": " + text
	}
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
		fault.Fix = "check the receiver's log; to reject individual documents, the receiver must respond with 200 and list them (docs/store-http.md)"
	}
	return fault
}

// misunderstood returns the error for a success that is not as the contract has it. Such an answer may be that of another program.
func (r *receiver) misunderstood(how string) error {
	return &kafkasync.Fault{
		Class: kafkasync.Wait, What: r.host + " " + how,
		Fix: `correct the store's url, or make the receiver respond with an empty body or with {"refused": {"ID": "reason"}} (docs/store-http.md)`,
	}
}

func withoutURL(err error) error {
	if failed, ok := errors.AsType[*url.Error](err); ok {
		return failed.Err
	}
	return err
}

// shorten returns the first characters of a text, in one line.
func shorten(text string, maxLength int) string {
	return strings.Join(strings.Fields(fmt.Sprintf("%.*s", maxLength, text)), " ")
}

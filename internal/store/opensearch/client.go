// Package opensearch keeps the documents of a store in OpenSearch or Elasticsearch. It uses only requests that both have.
//
// Each fill is an index of its own, whose name begins with that of the alias through which the applications search.
package opensearch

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
	"strings"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/store"
)

// Config holds the settings under stores[].opensearch in the configuration file.
type Config struct {
	URL      string // https://search:9200
	Index    string // the alias through which the documents are searched
	Settings string // path of a JSON file with settings and mappings; "": the engine guesses the fields' types
	Username string
	Password string `json:"-"`
	APIKey   string `json:"-"` // of Elasticsearch, encoded, in place of a username
	CA       string // path of a file with the certificates that are trusted beside those of the system; "": none
}

// requestTimeout bounds a request. An engine that is overloaded may need long for a bulk.
const requestTimeout = time.Minute

// client sends requests to the engine.
type client struct {
	cfg  Config
	http *http.Client
}

func newClient(cfg Config) (*client, error) {
	trusted, err := store.Trust(cfg.CA)
	if err != nil {
		return nil, err
	}
	transport := &http.Transport{
		Proxy: http.ProxyFromEnvironment, TLSClientConfig: trusted, MaxIdleConnsPerHost: 8, IdleConnTimeout: time.Minute,
		DisableCompression: true, // the answers are small, and the engine's time is better spent on documents
	}
	return &client{cfg, &http.Client{Transport: transport, Timeout: requestTimeout}}, nil
}

// cause is an error as the engine describes it.
type cause struct {
	Type     string `json:"type"`
	Reason   string `json:"reason"`
	CausedBy *cause `json:"caused_by"`
}

const indexNotFound = "index_not_found_exception"

func (c *cause) text() string {
	if c.CausedBy == nil || strings.Contains(c.Reason, c.CausedBy.Reason) {
		return c.Reason
	}
	return c.Reason + ": " + c.CausedBy.text()
}

// failure is an answer of the engine that is no success.
type failure struct {
	status int
	cause  cause
}

func (f *failure) Error() string {
	return fmt.Sprintf("%d %s", f.status, cmp.Or(f.cause.text(), http.StatusText(f.status)))
}

// isKind reports whether the engine has refused a request with this type of error.
func isKind(err error, kind string) bool {
	var f *failure
	return errors.As(err, &f) && f.cause.Type == kind
}

// send sends a request, and reads the answer into result if that is not nil. body is nil, JSON as bytes, or a value to be encoded. The error
// for an index that does not exist is store.ErrLost.
func (c *client) send(ctx context.Context, method, path string, body, result any) error {
	request, err := c.request(ctx, method, path, body)
	if err != nil {
		return err
	}
	doing := fmt.Sprintf("asking the search engine at %s for %s %s", request.URL.Host, method, request.URL.Path)
	response, err := c.http.Do(request)
	if err != nil {
		if failed := (*url.Error)(nil); errors.As(err, &failed) {
			err = failed.Err // the rest is the URL, which may hold a password
		}
		fault := &kafkasync.Fault{
			Class: kafkasync.Wait, What: "the search engine at " + request.URL.Host + " does not answer", Err: err, Unreachable: true,
			Fix: "start it, or correct the url of the store in the file",
		}
		if errors.As(err, new(*tls.CertificateVerificationError)) {
			fault.What, fault.Fix = "the certificate of the search engine at "+request.URL.Host+" is not trusted", "set ca: beside url: to a file with the certificate that has signed it"
		}
		return fault
	}
	answer, err := io.ReadAll(response.Body)
	if err := errors.Join(err, response.Body.Close()); err != nil {
		return fmt.Errorf("%s: %w", doing, err)
	}
	if response.StatusCode >= http.StatusMultipleChoices {
		return failureOf(doing, response.StatusCode, answer)
	}
	switch result := result.(type) {
	case nil:
	case *json.RawMessage:
		*result = answer
	default:
		if err := json.Unmarshal(answer, result); err != nil {
			return fmt.Errorf("%s: it is no OpenSearch or Elasticsearch that answers: %w", doing, err)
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
		return nil, errors.New("the url of the search engine cannot be read") // err has the URL, which may hold a password
	}
	if len(text) > 0 {
		request.Header.Set("Content-Type", "application/json")
	}
	switch {
	case c.cfg.APIKey != "":
		request.Header.Set("Authorization", "ApiKey "+c.cfg.APIKey)
	case c.cfg.Username != "":
		request.SetBasicAuth(c.cfg.Username, c.cfg.Password)
	}
	return request, nil
}

func failureOf(doing string, status int, answer []byte) error {
	var said struct {
		Error cause `json:"error"`
	}
	_ = json.Unmarshal(answer, &said) // a proxy answers in its own way, and then the status is all that is known
	f := &failure{status, said.Error}
	switch {
	case f.cause.Type == indexNotFound:
		return store.ErrLost
	case status == http.StatusUnauthorized:
		return &kafkasync.Fault{
			Class: kafkasync.Wait, What: "the search engine refuses the login", Err: f, Fix: "correct username: and password:, or api_key:, of the store in the file",
		}
	case status == http.StatusForbidden:
		return &kafkasync.Fault{
			Class: kafkasync.Wait, What: doing, Err: f, Fix: "allow the user everything on the store's index: and on all whose names begin with it",
		}
	}
	return fmt.Errorf("%s: %w", doing, f)
}

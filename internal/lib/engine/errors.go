package engine

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"strings"
)

// ErrTimeout is the cause of a ConnectionError if the engine took too long.
var ErrTimeout = fmt.Errorf("timeout after %s", RequestTimeout)

// ConnectionError is the error of a request that got no complete response.
type ConnectionError struct {
	URL *url.URL // may hold a password
	Err error
}

// ctx is the request's context.
func newConnectionError(ctx context.Context, address *url.URL, err error) error {
	if failed, ok := errors.AsType[*url.Error](err); ok {
		err = failed.Err // the rest is the URL
	}
	if errors.Is(context.Cause(ctx), ErrTimeout) {
		err = ErrTimeout
	}
	return &ConnectionError{address, err}
}

func (e *ConnectionError) Error() string {
	return fmt.Sprintf("calling the search engine at %s: %s", e.URL.Host, e.Err)
}

func (e *ConnectionError) Unwrap() error { return e.Err }

// ResponseError is a response with an error or redirect status.
type ResponseError struct {
	Doing    string
	Response *http.Response // its body is closed
	Body     []byte
	Err      *Error
}

// throttledReason is the plain text with which Amazon OpenSearch Service sheds load, also with
// status 403.
const throttledReason = "Request throttled"

func newResponseError(doing string, response *http.Response, body []byte) error {
	var parsed struct {
		Error   Cause  `json:"error"`
		Message string `json:"message"` // from AWS, for a request that does not reach the engine
	}
	// A proxy's response may have any format, and then only the status is known.
	_ = json.Unmarshal(body, &parsed)

	isSigned := strings.HasPrefix(response.Request.Header.Get("Authorization"), "AWS4-")
	if isSigned && parsed.Error.Reason == "" {
		// Keep only the first line. If the signature is wrong, the rest of the message quotes the
		// request, including its session token.
		parsed.Error.Reason, _, _ = strings.Cut(parsed.Message, "\n")
	}
	if parsed.Error.Type == "" && bytes.Contains(body, []byte(throttledReason)) {
		parsed.Error.Reason = throttledReason
	}

	return &ResponseError{doing, response, body, &Error{response.StatusCode, parsed.Error}}
}

func (e *ResponseError) Error() string { return e.Doing + ": " + e.Err.Error() }

func (e *ResponseError) Unwrap() error { return e.Err }

// Error is the engine's error for a request, or for one item of a bulk request.
type Error struct {
	Status int
	Cause  Cause
}

func (e *Error) Error() string {
	return fmt.Sprintf("%d %s", e.Status, cmp.Or(e.Cause.Text(), http.StatusText(e.Status)))
}

// IsOverload reports whether the engine sheds load.
func (e *Error) IsOverload() bool {
	return e.Status == http.StatusTooManyRequests || e.Cause.Reason == throttledReason
}

// indexBlock matches the reason of an error caused by an index.blocks setting, and captures the
// index and the block's id.
var indexBlock = regexp.MustCompile(`^index \[(.+?)\] blocked by: \[FORBIDDEN/(5|7|8|9|12)/`)

// Fix returns what an operator can do about the state of the cluster or the index; "" if the error
// has another cause. index is used unless the error names one.
func (e *Error) Fix(index string) string {
	index = cmp.Or(e.Cause.Index, index)
	block := indexBlock.FindStringSubmatch(e.Cause.Reason)

	switch blocked := e.Cause.Type == clusterBlock; {
	case e.Cause.Type == indexClosed, blocked && strings.Contains(e.Cause.Reason, "index closed"):
		return "the index is closed; open it: POST /" + index + "/_open"
	case blocked && strings.Contains(e.Cause.Reason, "state not recovered"):
		return "wait: the search cluster is starting, and has not loaded its indexes yet; if that lasts, start its missing nodes"
	case blocked && e.Status == http.StatusTooManyRequests:
		return "a disk on a search engine node is full (GET /_cat/allocation?v): free some space, " +
			"and the engine lifts the block automatically"
	case blocked && block != nil:
		settings := map[string]string{"5": "read_only", "7": "read", "8": "write", "9": "metadata", "12": "read_only_allow_delete"}
		return fmt.Sprintf(`remove the block from the index: PUT /%s/_settings {"index.blocks.%s": null}`, block[1], settings[block[2]])
	case strings.Contains(e.Cause.Reason, "create-index blocked"): // has an error type of its own
		return "OpenSearch blocks new indexes: free some space if its disks are nearly full (GET /_cat/allocation?v), " +
			"or remove cluster.blocks.create_index from GET /_cluster/settings"
	case blocked:
		return "the search engine has a cluster-wide block: see GET /_cluster/health, and cluster.blocks in GET /_cluster/settings"
	case e.Status == http.StatusServiceUnavailable && !e.IsOverload():
		return "wait if a node of the search engine is restarting; otherwise see GET /_cluster/allocation/explain"
	}
	return e.Cause.fixForIndexSetup()
}

// HasType reports whether the engine has rejected a request with this type of error.
func HasType(err error, kind string) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && e.Cause.Type == kind
}

// StatusOf returns the HTTP status of an error response; 0 for any other error.
func StatusOf(err error) int {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Status
	}
	return 0
}

// IsRefusal reports whether the engine will not serve such a request, however often it is sent.
func IsRefusal(err error) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && e.Status >= http.StatusBadRequest && e.Status < http.StatusInternalServerError && !e.IsOverload()
}

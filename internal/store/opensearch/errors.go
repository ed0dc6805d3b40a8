package opensearch

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/proxy"
	"github.com/kafkasync/kafkasync/internal/lib/tlsclient"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// Error types of the engine.
const (
	indexNotFound = "index_not_found_exception"
	indexClosed   = "index_closed_exception"
	clusterBlock  = "cluster_block_exception"
)

// throttledReason is the plain text with which Amazon OpenSearch Service sheds load, also with
// status 403.
const throttledReason = "Request throttled"

var errTimeout = fmt.Errorf("timeout after %s", requestTimeout)

const timeoutFix = "check the search engine's load and the network; " +
	"if the engine is only slow, wait: the store retries with smaller bulk requests"

// errorCause is an error as the engine describes it.
type errorCause struct {
	Type     string      `json:"type"`
	Reason   string      `json:"reason"`
	Index    string      `json:"index"`
	CausedBy *errorCause `json:"caused_by"`
}

func (c *errorCause) text() string {
	if c.CausedBy == nil || strings.Contains(c.Reason, c.CausedBy.Reason) {
		return c.Reason
	}
	return c.Reason + ": " + c.CausedBy.text()
}

// hasType reports whether the error or one of its causes is of this type.
func (c *errorCause) hasType(kind string) bool {
	return c != nil && (c.Type == kind || c.CausedBy.hasType(kind))
}

// concernsIndex reports whether any other document would get the same error. The engine lists such
// an error for each item of a bulk request, often with status 400, like a document's own.
func (c *errorCause) concernsIndex() bool {
	switch c.Type {
	case indexClosed, clusterBlock, "security_exception":
		return true
	}
	return c.lacksWriteIndex() || c.fixForIndexSetup() != ""
}

func (c *errorCause) lacksWriteIndex() bool {
	return strings.HasPrefix(c.Reason, "no write index is defined for alias")
}

// brokenPipeline matches the reasons for an ingest pipeline that cannot run. Like the other tests
// of a reason, it looks at the start, because the rest may quote a document.
var brokenPipeline = regexp.MustCompile(`^(\S+Exception: )*(pipeline with id \[.*\] (does not exist|could not be loaded)|` +
	`Pipeline processor configured for non-existent pipeline|Cycle detected for pipeline)`)

// fixForIndexSetup returns the fix if the settings of an index let no document in; otherwise "".
func (c *errorCause) fixForIndexSetup() string {
	switch {
	case brokenPipeline.MatchString(c.Reason):
		return "create the ingest pipeline or repair it, or remove it from the index's default_pipeline or final_pipeline"
	case strings.HasPrefix(c.Reason, "Model not ready"):
		return "deploy the model that the index's ingest pipeline uses"
	case c.Type == "routing_missing_exception":
		return "remove _routing from the mappings in the settings file or index template: the store routes documents by their ids"
	case c.Type == "validation_exception" && strings.Contains(c.Reason, "index.append_only.enabled"):
		return "remove index.append_only.enabled from the settings file or index template: the store replaces and deletes documents"
	case c.CausedBy != nil && c.Type == "exception": // wraps the error of an ingest pipeline
		return c.CausedBy.fixForIndexSetup()
	}
	return ""
}

// engineError is an error response of the engine.
type engineError struct {
	status int
	cause  errorCause
}

func (e *engineError) Error() string {
	return fmt.Sprintf("%d %s", e.status, cmp.Or(e.cause.text(), http.StatusText(e.status)))
}

func (e *engineError) isOverload() bool {
	return e.status == http.StatusTooManyRequests || e.cause.Reason == throttledReason
}

// hasErrorType reports whether the engine has rejected a request with this type of error.
func hasErrorType(err error, kind string) bool {
	f, ok := errors.AsType[*engineError](err)
	return ok && f.cause.Type == kind
}

// httpStatusOf returns the HTTP status of an error response; 0 for any other error.
func httpStatusOf(err error) int {
	if f, ok := errors.AsType[*engineError](err); ok {
		return f.status
	}
	return 0
}

// isRefusal reports whether the engine will not serve such a request, however often it is sent.
func isRefusal(err error) bool {
	f, ok := errors.AsType[*engineError](err)
	return ok && f.status >= http.StatusBadRequest && f.status < http.StatusInternalServerError && !f.isOverload()
}

// transportFault explains a request that got no complete response. ctx is the request's context.
func transportFault(ctx context.Context, address *url.URL, err error) error {
	host := address.Host
	if failed, ok := errors.AsType[*url.Error](err); ok {
		err = failed.Err // the rest is the URL, which may hold a password
	}

	if errors.Is(context.Cause(ctx), errTimeout) {
		fault := &kafkasync.Fault{
			Class: kafkasync.Wait,
			What:  "a request to the search engine at " + host + " has failed",
			Err:   errTimeout,
			Fix:   timeoutFix,
		}
		proxy.Explain(fault, address, 0)
		return fault
	}

	fault := &kafkasync.Fault{
		Class:       kafkasync.Wait,
		What:        "the search engine at " + host + " does not respond",
		Err:         err,
		Unreachable: true,
		Fix:         "start the search engine, or correct the url of the store in the config file",
	}
	if errors.As(err, new(*tls.CertificateVerificationError)) {
		fault.What = "the certificate of the search engine at " + host + " is not trusted"
	} else if strings.Contains(err.Error(), "tls: ") {
		fault.What = "the TLS handshake with the search engine at " + host + " has failed"
	}

	fault.Fix = cmp.Or(tlsclient.Advice(err, address.Scheme == "https", "https"), fault.Fix)
	proxy.Explain(fault, address, 0)
	return fault
}

// responseError explains a response with an error or redirect status.
func (c *client) responseError(doing string, response *http.Response, body []byte) error {
	var parsed struct {
		Error   errorCause `json:"error"`
		Message string     `json:"message"` // from AWS, for a request that does not reach the engine
	}
	// A proxy's response may have any format, and then only the status is known.
	_ = json.Unmarshal(body, &parsed)
	if c.iam != nil && parsed.Error.Reason == "" {
		// Keep only the first line. If the signature is wrong, the rest of the message quotes the
		// request, including its session token.
		parsed.Error.Reason, _, _ = strings.Cut(parsed.Message, "\n")
	}
	if parsed.Error.Type == "" && bytes.Contains(body, []byte(throttledReason)) {
		parsed.Error.Reason = throttledReason
	}

	f := &engineError{response.StatusCode, parsed.Error}
	fault := &kafkasync.Fault{
		Class:     kafkasync.Wait,
		What:      doing,
		Operation: doing,
		Cause:     f.Error(),
		Err:       f,
		Fix:       cmp.Or(c.suggestFix(f), tlsclient.ResponseAdvice(body)),
	}
	switch {
	case f.cause.Type == indexNotFound:
		return target.ErrDataLost
	case f.status == http.StatusUnauthorized:
		fault.What = "the search engine rejects the credentials"
		fault.Operation = ""
		fault.Cause = ""
	case f.status < http.StatusBadRequest:
		fault.Fix = "redirects are not followed: set the store's url to the engine's own address"
		if to, err := response.Location(); err == nil {
			// Show only the scheme and the host, because the URL's path or query may hold a token.
			fault.Fix += fmt.Sprintf("; this redirect leads to %s://%s", to.Scheme, to.Host)
		}
	}

	if f.cause.Type == "" { // the engine's own errors have a type
		proxy.Explain(fault, response.Request.URL, f.status)
	}

	switch {
	case f.isOverload():
		return target.WithHTTPStatus(fault, http.StatusTooManyRequests, response.Header)
	case fault.Fix == "":
		return fmt.Errorf("%s: %w", doing, f)
	case f.cause.concernsIndex(), f.status == http.StatusUnauthorized:
		return target.WithHTTPStatus(target.OutageError{Err: fault}, f.status, response.Header)
	}
	return target.WithHTTPStatus(fault, f.status, response.Header)
}

// indexBlock matches the reason of an error caused by an index.blocks setting, and captures the
// index and the block's id.
var indexBlock = regexp.MustCompile(`^index \[(.+?)\] blocked by: \[FORBIDDEN/(5|7|8|9|12)/`)

// suggestFix returns what an operator can do about an error of a request or of a bulk item; "" if
// that is not known.
func (c *client) suggestFix(f *engineError) string {
	index := cmp.Or(f.cause.Index, c.cfg.indexPrefix()+"*")
	block := indexBlock.FindStringSubmatch(f.cause.Reason)

	switch blocked := f.cause.Type == clusterBlock; {
	case f.cause.Type == indexClosed, blocked && strings.Contains(f.cause.Reason, "index closed"):
		return "the index is closed; open it: POST /" + index + "/_open"
	case blocked && strings.Contains(f.cause.Reason, "state not recovered"):
		return "wait: the search cluster is starting, and has not loaded its indexes yet; if that lasts, start its missing nodes"
	case blocked && f.status == http.StatusTooManyRequests:
		return "a disk on a search engine node is full (GET /_cat/allocation?v): free some space, " +
			"and the engine lifts the block automatically"
	case blocked && block != nil:
		settings := map[string]string{"5": "read_only", "7": "read", "8": "write", "9": "metadata", "12": "read_only_allow_delete"}
		return fmt.Sprintf(`remove the block from the index: PUT /%s/_settings {"index.blocks.%s": null}`, block[1], settings[block[2]])
	case strings.Contains(f.cause.Reason, "create-index blocked"): // has an error type of its own
		return "OpenSearch blocks new indexes: free some space if its disks are nearly full (GET /_cat/allocation?v), " +
			"or remove cluster.blocks.create_index from GET /_cluster/settings"
	case blocked:
		return "the search engine has a cluster-wide block: see GET /_cluster/health, and cluster.blocks in GET /_cluster/settings"
	case f.isOverload():
		return "wait: the engine is overloaded, so the store sends smaller and fewer requests; if the overload persists, add capacity"
	case c.iam != nil && f.cause.Type == "" && (f.status == http.StatusUnauthorized || f.status == http.StatusForbidden):
		return "allow es:ESHttp* for the IAM role in the domain's access policy, and check aws_iam_region and the clock of this machine"
	case f.status == http.StatusUnauthorized:
		return "correct the store's credentials (username and password, or api_key) in the config file"
	case f.status == http.StatusForbidden:
		return fmt.Sprintf("grant the user all privileges on the indexes %s and %s* and on their aliases; on OpenSearch, "+
			"also grant the cluster permission cluster_composite_ops", c.cfg.Index, c.cfg.indexPrefix())
	case f.status == http.StatusServiceUnavailable:
		return "wait if a node of the search engine is restarting; otherwise see GET /_cluster/allocation/explain"
	case f.status == http.StatusGatewayTimeout:
		return timeoutFix
	}
	return f.cause.fixForIndexSetup()
}

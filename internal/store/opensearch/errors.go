package opensearch

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/engine"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/internal/lib/proxy"
	"github.com/kafkasync/kafkasync/internal/lib/tlsclient"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

const timeoutFix = "check the search engine's load and the network; " +
	"if the engine is only slow, wait: the store retries with smaller bulk requests"

func (c *client) explain(err error) error {
	if failed, ok := errors.AsType[*engine.ConnectionError](err); ok {
		return transportFault(failed.URL, failed.Err)
	}
	if failed, ok := errors.AsType[*engine.ResponseError](err); ok {
		return c.responseError(failed)
	}
	return err
}

// transportFault explains a request that got no complete response.
func transportFault(address *url.URL, err error) error {
	host := address.Host
	silent := "the search engine at " + host + " does not respond"

	if errors.Is(err, engine.ErrTimeout) {
		fault := &kafkasync.Fault{
			Class: kafkasync.Wait,
			Kind:  faultkind.TargetUnreachable,
			What:  silent,
			Err:   &condition.TimeoutError{Since: time.Now().Add(-engine.RequestTimeout), Err: err},
			Fix:   timeoutFix,
		}
		proxy.Explain(fault, address, 0)
		return fault
	}

	fault := &kafkasync.Fault{
		Class:       kafkasync.Wait,
		What:        silent,
		Err:         err,
		Unreachable: true,
		Fix:         "start the search engine, or correct the url of the store in the config file",
	}
	if errors.As(err, new(*tls.CertificateVerificationError)) {
		fault.What = "the certificate of the search engine at " + host + " is not trusted"
	} else if strings.Contains(err.Error(), "tls: ") {
		fault.What = "the TLS handshake with the search engine at " + host + " has failed"
	} else {
		fault.Kind = faultkind.TargetUnreachable
	}

	fault.Fix = cmp.Or(tlsclient.Advice(err, address.Scheme == "https", "https"), fault.Fix)
	proxy.Explain(fault, address, 0)
	return fault
}

// responseError explains a response with an error or redirect status.
func (c *client) responseError(failed *engine.ResponseError) error {
	f, response := failed.Err, failed.Response
	fault := &kafkasync.Fault{
		Class:     kafkasync.Wait,
		What:      failed.Doing,
		Operation: failed.Doing,
		Cause:     f.Error(),
		Err:       f,
		Fix:       cmp.Or(c.suggestFix(f), tlsclient.ResponseAdvice(failed.Body)),
	}
	switch {
	case f.Cause.Type == engine.IndexNotFound:
		return target.ErrDataLost
	case f.Status == http.StatusUnauthorized:
		fault.What = "the search engine rejects the credentials"
		fault.Operation = ""
		fault.Cause = ""
	case f.Status < http.StatusBadRequest:
		fault.Fix = "redirects are not followed: set the store's url to the engine's own address"
		if to, err := response.Location(); err == nil {
			// Show only the scheme and the host, because the URL's path or query may hold a token.
			fault.Fix += fmt.Sprintf("; this redirect leads to %s://%s", to.Scheme, to.Host)
		}
	}

	if f.Cause.Type == "" { // the engine's own errors have a type
		proxy.Explain(fault, response.Request.URL, f.Status)
	}

	switch {
	case f.IsOverload():
		return target.WithHTTPStatus(fault, http.StatusTooManyRequests, response.Header)
	case fault.Fix == "":
		return failed
	case f.Cause.ConcernsIndex(), f.Status == http.StatusUnauthorized:
		return target.WithHTTPStatus(target.OutageError{Err: fault}, f.Status, response.Header)
	}
	return target.WithHTTPStatus(fault, f.Status, response.Header)
}

// suggestFix returns what an operator can do about an error of a request or of a bulk item; "" if
// that is not known.
func (c *client) suggestFix(f *engine.Error) string {
	if fix := f.Fix(c.cfg.indexPrefix() + "*"); fix != "" {
		return fix
	}

	switch {
	case f.IsOverload():
		return "wait: the engine is overloaded, so the store sends smaller and fewer requests; if the overload persists, add capacity"
	case c.iam != nil && f.Cause.Type == "" && (f.Status == http.StatusUnauthorized || f.Status == http.StatusForbidden):
		return "allow es:ESHttp* for the IAM role in the domain's access policy, and check aws_iam_region and the clock of this machine"
	case f.Status == http.StatusUnauthorized:
		return "correct the store's credentials (username and password, or api_key) in the config file"
	case f.Status == http.StatusForbidden:
		return fmt.Sprintf("grant the user all privileges on the indexes %s and %s* and on their aliases; on OpenSearch, "+
			"also grant the cluster permission cluster_composite_ops", c.cfg.Index, c.cfg.indexPrefix())
	case f.Status == http.StatusGatewayTimeout:
		return timeoutFix
	}
	return ""
}

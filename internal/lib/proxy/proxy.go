// Package proxy sends HTTP requests through the proxy that the environment names, and keeps the
// proxy's failures from being blamed on the server behind it.
package proxy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"

	"github.com/kafkasync/kafkasync"
)

// Use makes a transport obey HTTP_PROXY, HTTPS_PROXY and NO_PROXY, and returns the transport.
func Use(transport *http.Transport) *http.Transport {
	transport.Proxy = http.ProxyFromEnvironment

	// The error of net/http is only the status text, such as "Forbidden".
	transport.OnProxyConnectResponse = func(_ context.Context, _ *url.URL, _ *http.Request, response *http.Response) error {
		if response.StatusCode != http.StatusOK {
			return tunnelError{response.StatusCode}
		}
		return nil
	}

	return transport
}

// tunnelError is a proxy's refusal of a CONNECT request.
type tunnelError struct{ status int }

func (e tunnelError) Error() string { return formatStatus(e.status) }

func formatStatus(status int) string { return fmt.Sprintf("%d %s", status, http.StatusText(status)) }

// Explain corrects the fault of a request to address, if a proxy may have caused it. status is that
// of the response. It is 0 if there was none, and fault.Err is then the transport's error.
func Explain(fault *kafkasync.Fault, address *url.URL, status int) {
	via, err := http.ProxyFromEnvironment(&http.Request{URL: address})
	if err != nil || via == nil {
		return
	}
	if status != 0 && address.Scheme == "https" { // the response came through the tunnel
		return
	}

	// The rest of the proxy's URL may hold a password.
	variable := strings.ToUpper(address.Scheme) + "_PROXY"
	name := fmt.Sprintf("the proxy at %s (%s)", via.Host, variable)
	bypass := "add " + address.Hostname() + " to NO_PROXY"
	allow := bypass + ", or let the proxy reach that host"

	tunnel, refused := errors.AsType[tunnelError](fault.Err)
	network, _ := errors.AsType[*net.OpError](fault.Err)

	var what, fix string
	switch {
	case status == http.StatusProxyAuthRequired, tunnel.status == http.StatusProxyAuthRequired:
		what = name + " demands a login for requests to " + address.Host
		fix = bypass + ", or put the proxy's user and password into " + variable
	case refused:
		what = name + " refuses to connect to " + address.Host
		fix = allow
	case network != nil && network.Op == "proxyconnect":
		what = name + " does not respond, so " + address.Host + " cannot be reached"
		fix = bypass + ", or correct " + variable
	case isTypicalOfProxies(status):
		what = "a request to " + address.Host + " through " + name + " has failed"
		fault.Err = cmp.Or(fault.Err, errors.New(formatStatus(status)))
		fix = join(allow, "; if the response is the server's own: ", fault.Fix)
	default:
		fault.Fix = join(fault.Fix, "; ", "the request went through "+name+": to avoid that, "+bypass)
		return
	}

	fault.What = what
	fault.Fix = fix
	fault.Operation = ""
	fault.Cause = ""
}

// isTypicalOfProxies reports whether proxies use a status for a host that is denied or out of
// reach. Without TLS, nothing tells such a response from the server's own.
func isTypicalOfProxies(status int) bool {
	switch status {
	case http.StatusForbidden, http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		return true
	}
	return false
}

// join omits the separator if either text is empty.
func join(first, separator, second string) string {
	if first == "" || second == "" {
		return first + second
	}
	return first + separator + second
}

// Package tlsclient holds the TLS settings of a store's clients, and names the cause of a refusal.
package tlsclient

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"regexp"
	"strings"
	"syscall"

	"github.com/kafkasync/kafkasync/internal/lib/renewed"
	"github.com/kafkasync/kafkasync/internal/lib/textfile"
)

// Certificate names the PEM files of a client certificate. The zero value sends none.
type Certificate struct{ Cert, Key string }

// NewConfig returns a config that sends cert, and trusts the system's certificates and those in the
// file ca, which may be "". secure says whether the client's URL uses TLS.
func NewConfig(ca string, cert Certificate, secure bool) (*tls.Config, error) {
	roots, err := readRoots(ca)
	if err != nil {
		return nil, fmt.Errorf("reading the CA certificates: %w", err)
	}

	cfg := &tls.Config{MinVersion: tls.VersionTLS12, RootCAs: roots}
	switch {
	case cert == Certificate{}:
		return cfg, nil
	case cert.Cert == "" || cert.Key == "":
		return nil, errors.New("the target sets only one of cert and key, which must be set together")
	case !secure:
		return nil, errors.New("the target sets cert, but its url does not use TLS")
	}

	read := func() (tls.Certificate, error) { return textfile.ReadKeyPair(cert.Cert, cert.Key) }
	first, err := read()
	if err != nil {
		return nil, fmt.Errorf("reading the target's cert and key: %w", err)
	}

	// The files are read again for each connection, because they are renewed while the process
	// runs.
	files := renewed.New(first, read, func(error) {}) // the server's refusal reports an expired one
	cfg.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return new(files.Reload()), nil }
	return cfg, nil
}

// readRoots returns nil, which stands for the system's certificates, if ca is "".
func readRoots(ca string) (*x509.CertPool, error) {
	if ca == "" {
		return nil, nil
	}

	certificates, err := textfile.Read(ca)
	if err != nil {
		return nil, err
	}

	roots, err := x509.SystemCertPool()
	if err != nil {
		roots = x509.NewCertPool()
	}
	if !roots.AppendCertsFromPEM(certificates) {
		return nil, fmt.Errorf("%s contains no certificate in PEM format", ca)
	}
	return roots, nil
}

// Advice returns the fix for a connection that TLS has made fail, or "" for any other error.
// secure says whether the client uses TLS, and scheme is the one that does, such as "https".
func Advice(err error, secure bool, scheme string) string {
	alert, _ := errors.AsType[*net.OpError](err)
	invalid, isInvalid := errors.AsType[x509.CertificateInvalidError](err)
	closed := errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)

	switch {
	case errors.As(err, new(x509.HostnameError)):
		return "in the store's url, use a host name that the server's certificate lists, or reissue the certificate for this host"
	case isInvalid && invalid.Reason == x509.Expired:
		return "renew the server's certificate, or correct the clock of this machine"
	case errors.As(err, new(*tls.CertificateVerificationError)):
		return "set the store's ca to the path of a file with the CA certificate"
	case errors.As(err, new(tls.RecordHeaderError)), errors.Is(err, http.ErrSchemeMismatch):
		return "the server does not use TLS on this port: correct the port, or replace " + scheme + ":// in the store's url"
	case alert != nil && alert.Op == "remote error" && !strings.Contains(alert.Error(), "protocol version"):
		return "the server rejects the handshake, usually for a missing or untrusted client certificate: set the target's cert and key"
	case !secure && (closed || strings.Contains(err.Error(), `"\x15\x03`)): // the start of a TLS alert
		return "start the server if it is down; if its port expects TLS, use " + scheme + ":// in the store's url"
	case closed: // with TLS 1.3, the server's alert can be lost in the reset
		return "start the server if it is down; if it requires a client certificate, set the target's cert and key"
	}
	return ""
}

// ResponseAdvice is Advice for the page with which nginx, Apache, Go and AWS's load balancers
// refuse a request after a TLS mistake.
func ResponseAdvice(body []byte) string {
	switch {
	case plainRequestPage.Match(body):
		return "the server expects TLS on this port: use https:// in the store's url"
	case certificatePage.Match(body):
		return "the server requires a client certificate that it trusts: set the target's cert and key"
	}
	return ""
}

var (
	plainRequestPage = regexp.MustCompile(`HTTP request (was sent to|to an) HTTPS|plain HTTP to an SSL`)
	certificatePage  = regexp.MustCompile(`No required SSL certificate|The SSL certificate error`)
)

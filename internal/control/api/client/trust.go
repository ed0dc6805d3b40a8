package client

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"net/http"

	"github.com/kafkasync/kafkasync/internal/lib/handshake"
	"github.com/kafkasync/kafkasync/internal/lib/textfile"
)

// certTrust decides which server certificates are accepted: those signed by a system CA, and the
// one in http.tls.cert, which may be self-signed.
type certTrust struct {
	roots        *x509.CertPool
	name         string // the first name in http.tls.cert; "" if it has none
	dialsOwnNode bool   // the client connects to http.listen, not to an explicit address
}

func loadCertTrust(file string, dialsOwnNode bool) (certTrust, error) {
	text, err := textfile.Read(file)
	if err != nil {
		return certTrust{}, fmt.Errorf("reading http.tls.cert: %w", err)
	}

	t := certTrust{dialsOwnNode: dialsOwnNode}
	if t.roots, err = x509.SystemCertPool(); err != nil {
		t.roots = x509.NewCertPool() // no system CAs
	}
	if !t.roots.AppendCertsFromPEM(text) {
		return certTrust{}, fmt.Errorf("reading http.tls.cert: %s contains no PEM certificate", file)
	}

	t.name, err = firstCertificateName(text)
	return t, err
}

// tlsDialer returns a function that connects to a node over TLS. The local node is dialed at an
// address such as 127.0.0.1, which its certificate rarely lists. For that node, the host name in
// the http.tls.cert file is therefore accepted too.
func (t certTrust) tlsDialer(dialer Dialer) dialFunc {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		ctx, cancel := context.WithTimeout(ctx, responseTimeout)
		defer cancel()

		as := func(name string) (net.Conn, error) {
			raw, err := dialer.DialContext(ctx, network, address)
			if err != nil {
				return nil, err
			}
			conn := tls.Client(raw, &tls.Config{RootCAs: t.roots, ServerName: name, MinVersion: tls.VersionTLS12})
			if err := conn.HandshakeContext(ctx); err != nil {
				_ = raw.Close() // it has carried no request
				return nil, err
			}
			return conn, nil
		}

		if t.name != "" && (t.dialsOwnNode || handshake.IsLoopback(address)) {
			conn, err := as(t.name)
			if other := (x509.HostnameError{}); !errors.As(err, &other) {
				return conn, err
			}
		}
		return as(handshake.HostOf(address))
	}
}

// fixForTLSError returns the fix for a TLS error, or "" for any other error.
func fixForTLSError(err error) string {
	var refused *tls.CertificateVerificationError
	var expired x509.CertificateInvalidError
	var misnamed x509.HostnameError

	switch {
	case errors.Is(err, handshake.ErrOtherProtocol):
		return "upgrade the node if it runs an older release; if it has http.tls, pass its own config file with -c FILE; " +
			"if this is the address of an HTTP proxy, use the node's own address"
	case errors.Is(err, http.ErrSchemeMismatch):
		return "restart the node if you added http.tls while it was running; or pass the node's own config file with -c FILE"
	case errors.As(err, &expired) && expired.Reason == x509.Expired:
		return "renew the certificate: the node reloads it automatically"
	case errors.As(err, &misnamed):
		return "use an address that the certificate is valid for, with --address HOST:PORT; or get a certificate that includes this address"
	case errors.As(err, &refused):
		return "set http.tls.cert in the config file to the node's certificate, or pass the node's own config file with -c FILE"
	}
	return ""
}

// firstCertificateName returns the first DNS name of a PEM certificate, or else its first IP
// address.
func firstCertificateName(text []byte) (string, error) {
	block, _ := pem.Decode(text)
	if block == nil {
		return "", errors.New("reading http.tls.cert: the file contains no PEM certificate")
	}

	cert, err := x509.ParseCertificate(block.Bytes)
	switch {
	case err != nil:
		return "", fmt.Errorf("reading http.tls.cert: %w", err)
	case len(cert.DNSNames) > 0:
		return cert.DNSNames[0], nil
	case len(cert.IPAddresses) > 0:
		return cert.IPAddresses[0].String(), nil
	}
	return "", nil
}

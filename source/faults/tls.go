package faults

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"strings"

	"github.com/kafkasync/kafkasync"
)

// CertificateFixes holds a database's remedies for the certificates that a TLS handshake refuses.
type CertificateFixes struct{ UnknownCA, Expired, ClientRejected string }

// Diagnose returns the Fault for one of these certificates, and nil for any other error.
func (fix CertificateFixes) Diagnose(err error) *kafkasync.Fault {
	var invalid x509.CertificateInvalidError

	switch {
	case errors.As(err, new(x509.UnknownAuthorityError)):
		return NewRetryableFault("the server's certificate is not signed by a trusted CA", fix.UnknownCA)
	case errors.As(err, &invalid) && invalid.Reason == x509.Expired:
		return NewRetryableFault("the server's certificate has expired, or is not valid yet", fix.Expired)
	case strings.Contains(tlsAlert(err), "certificate"):
		return NewRetryableFault("the server rejects the client certificate of kafkasync", fix.ClientRejected)
	}
	return nil
}

// IsHandshakeRefused reports whether either side has refused a TLS handshake.
func IsHandshakeRefused(err error) bool {
	return errors.As(err, new(*tls.CertificateVerificationError)) ||
		errors.As(err, new(x509.CertificateInvalidError)) ||
		tlsAlert(err) != ""
}

// tlsAlert returns the text of the alert that the server has sent, or "" if err is something else.
func tlsAlert(err error) string {
	if network, ok := errors.AsType[*net.OpError](err); ok && network.Op == "remote error" {
		return network.Error()
	}
	return ""
}

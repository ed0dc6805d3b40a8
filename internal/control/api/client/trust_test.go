package client

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net/http"
	"strings"
	"testing"
)

func TestTLSError_SuggestedRemedyDependsOnCause(t *testing.T) {
	refused := func(err error) error { return &tls.CertificateVerificationError{Err: err} }
	for want, err := range map[string]error{
		"":                  errors.New("connection refused"),
		"renew":             refused(x509.CertificateInvalidError{Reason: x509.Expired}),
		"--address":         refused(x509.HostnameError{Certificate: &x509.Certificate{}, Host: "10.0.0.1"}),
		"set http.tls.cert": refused(x509.UnknownAuthorityError{}),
		"restart the node":  http.ErrSchemeMismatch,
	} {
		if got := fixForTLSError(err); !strings.Contains(got, want) || (got == "") != (want == "") {
			t.Errorf("%v: got %q, want %q", err, got, want)
		}
	}
}

// For any other address, the certificate must match the host.
func TestIsLoopback_AcceptsOnlyLoopback(t *testing.T) {
	for address, want := range map[string]bool{
		"localhost:1": true, "127.0.0.2:1": true, "[::1]:1": true, "10.0.0.1:1": false,
		"node.example:1": false, "localhost.example:1": false, "nonsense": false,
	} {
		if got := isLoopback(address); got != want {
			t.Errorf("%s: got %t, want %t", address, got, want)
		}
	}
}

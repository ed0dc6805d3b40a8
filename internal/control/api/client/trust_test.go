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

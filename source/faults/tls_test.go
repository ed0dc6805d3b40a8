package faults_test

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"testing"

	"github.com/kafkasync/kafkasync/source/faults"
)

func TestCertificateFixes_ChoosesFixByCause(t *testing.T) {
	fixes := faults.CertificateFixes{UnknownCA: "trust", Expired: "renew", ClientRejected: "replace"}
	alert := func(text string) error { return &net.OpError{Op: "remote error", Err: errors.New(text)} }

	for _, c := range []struct {
		err     error
		fix     string
		refused bool
	}{
		{&tls.CertificateVerificationError{Err: x509.UnknownAuthorityError{}}, "trust", true},
		{x509.CertificateInvalidError{Reason: x509.Expired}, "renew", true},
		{x509.CertificateInvalidError{Reason: x509.IncompatibleUsage}, "", true},
		{alert("tls: bad certificate"), "replace", true},
		{alert("tls: handshake failure"), "", true},
		{&net.OpError{Op: "dial", Err: errors.New("no such host: certificates")}, "", false},
	} {
		err := fmt.Errorf("connecting: %w", c.err)

		fix := ""
		if fault := fixes.Diagnose(err); fault != nil {
			fix = fault.Fix
		}

		if refused := faults.IsHandshakeRefused(err); fix != c.fix || refused != c.refused {
			t.Errorf("%v: got the fix %q and refused %t, want %q and %t", err, fix, refused, c.fix, c.refused)
		}
	}
}

package raftstate_test

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/raftstate"
)

// testCA signs certificates.
type testCA struct {
	t    *testing.T
	dir  string
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
}

func newTestCA(t *testing.T) *testCA {
	t.Helper()
	a := &testCA{t: t, dir: t.TempDir()}
	a.cert, a.key = a.sign("ca", &x509.Certificate{
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign, Subject: pkix.Name{CommonName: "ca"},
	})
	return a
}

// sign writes a certificate and its key to files with the name.
func (a *testCA) sign(name string, template *x509.Certificate) (*x509.Certificate, *ecdsa.PrivateKey) {
	a.t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		a.t.Fatal(err)
	}

	template.SerialNumber = big.NewInt(time.Now().UnixNano())
	template.NotBefore, template.NotAfter = time.Now().Add(-time.Hour), time.Now().Add(time.Hour)
	parent, signer := template, key
	if a.cert != nil {
		parent, signer = a.cert, a.key
	}

	der, err := x509.CreateCertificate(rand.Reader, template, parent, &key.PublicKey, signer)
	if err != nil {
		a.t.Fatal(err)
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		a.t.Fatal(err)
	}
	private, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		a.t.Fatal(err)
	}

	for suffix, block := range map[string]*pem.Block{
		".pem": {Type: "CERTIFICATE", Bytes: der},
		".key": {Type: "PRIVATE KEY", Bytes: private},
	} {
		if err := os.WriteFile(filepath.Join(a.dir, name+suffix), pem.EncodeToMemory(block), 0o600); err != nil {
			a.t.Fatal(err)
		}
	}
	return cert, key
}

// node signs the certificate of a node at an address.
func (a *testCA) node(id, address string) *raftstate.TLS {
	a.t.Helper()
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		a.t.Fatal(err)
	}
	a.sign(id, &x509.Certificate{
		IPAddresses: []net.IP{net.ParseIP(host)}, KeyUsage: x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	})
	return &raftstate.TLS{
		Cert: filepath.Join(a.dir, id+".pem"),
		Key:  filepath.Join(a.dir, id+".key"),
		CA:   filepath.Join(a.dir, "ca.pem"),
	}
}

func TestTLS_AuthenticatesBothNodes(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCluster(t, "a", "b", "c")
		ours, other := newTestCA(t), newTestCA(t)
		c.adjust = func(cfg *raftstate.Config) { cfg.TLS = ours.node(cfg.ID, cfg.Address) }
		a := c.start("a")
		c.start("b")

		// Trusts the authority of the other nodes, but has a certificate of another authority.
		c.adjust = func(cfg *raftstate.Config) {
			cfg.TLS = other.node(cfg.ID, cfg.Address)
			cfg.TLS.CA = filepath.Join(ours.dir, "ca.pem")
		}
		_, ended, stop := c.launch("c")
		synctest.Wait() // until the nodes listen

		for _, caller := range []*tls.Config{
			{MinVersion: tls.VersionTLS12, InsecureSkipVerify: true},
			{MaxVersion: tls.VersionTLS11, InsecureSkipVerify: true},
		} {
			raw, err := c.net.Dialer("")(t.Context(), c.address("a"))
			if err != nil {
				t.Fatal(err)
			}
			conn := tls.Client(raw, caller)
			// With TLS 1.3, a client learns of its missing certificate only after the handshake.
			_, err = conn.Read(make([]byte, 1))
			conn.Close()
			if err == nil {
				t.Error("got no error without a certificate, want one")
			}
		}

		eventually(t, "the first to wait for the third, and to say why", func() bool {
			err := a.Ready()
			return err != nil && a.Status().Role == "starting" &&
				strings.Contains(err.Error(), "certificate signed by unknown authority")
		})
		stop()
		if err := receive(t, ended); err != nil {
			t.Error(err)
		}
		delete(c.nodes, "c")

		c.adjust = func(cfg *raftstate.Config) { cfg.TLS = ours.node(cfg.ID, cfg.Address) }
		c.start("c")
		c.awaitVoters("a", "b", "c")
		receive(t, c.compete("shop"))

		c.stop("c")
		c.adjust = nil
		plain := c.start("c")
		eventually(t, "a node without TLS to say what separates it from the others", func() bool {
			err := plain.Ready()
			return errors.Is(err, raftstate.ErrNoLeader) && errors.Is(err, raftstate.ErrHungUp)
		})
	})
}

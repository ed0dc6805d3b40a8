package devstack

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"net"
	"os"
	"time"
)

// certificates holds certificates and keys as PEM.
type certificates struct {
	ca, caKey string // of the CA
	cert, key string // of the server
}

// newCAAndServerCert creates a CA, and a server certificate for the names in hosts.
func newCAAndServerCert(name string, hosts []string) (c certificates, err error) {
	authority, err := newAuthority()
	if err != nil {
		return c, fmt.Errorf("making the certificates: %w", err)
	}

	c.ca = authority.pem()
	if c.caKey, err = keyToPEM(authority.key); err != nil {
		return c, fmt.Errorf("making the certificates: %w", err)
	}
	if c.cert, c.key, err = authority.issue(name, hosts, x509.ExtKeyUsageServerAuth); err != nil {
		return c, fmt.Errorf("making the certificates: %w", err)
	}
	return c, nil
}

// issueClientCertificate creates a client certificate, signed by the CA in the two files.
func issueClientCertificate(caFile, caKeyFile, name string) (certPEM, keyPEM string, err error) {
	authority, err := readAuthority(caFile, caKeyFile)
	if err == nil {
		certPEM, keyPEM, err = authority.issue(name, nil, x509.ExtKeyUsageClientAuth)
	}
	if err != nil {
		return "", "", fmt.Errorf("making a certificate for %s: %w", name, err)
	}
	return certPEM, keyPEM, nil
}

// authority is a certificate authority.
type authority struct {
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
}

func newAuthority() (*authority, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("making a key: %w", err)
	}

	template := certificateTemplate("devstack authority")
	template.IsCA = true
	template.BasicConstraintsValid = true
	template.KeyUsage = x509.KeyUsageCertSign

	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return nil, fmt.Errorf("signing the authority: %w", err)
	}

	cert, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, fmt.Errorf("reading the authority: %w", err)
	}
	return &authority{cert, key}, nil
}

func readAuthority(certFile, keyFile string) (*authority, error) {
	certDER, err := readPEM(certFile)
	if err != nil {
		return nil, err
	}
	keyDER, err := readPEM(keyFile)
	if err != nil {
		return nil, err
	}

	cert, err := x509.ParseCertificate(certDER)
	if err != nil {
		return nil, fmt.Errorf("reading the authority: %w", err)
	}

	parsed, err := x509.ParsePKCS8PrivateKey(keyDER)
	key, ok := parsed.(*ecdsa.PrivateKey)
	if !ok {
		return nil, errors.Join(errors.New("reading the authority's key: want an ECDSA key"), err)
	}
	return &authority{cert, key}, nil
}

func readPEM(path string) ([]byte, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("reading the authority: %w", err)
	}
	block, _ := pem.Decode(text)
	if block == nil {
		return nil, fmt.Errorf("reading %s: it is not PEM", path)
	}
	return block.Bytes, nil
}

func (a *authority) pem() string {
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: a.cert.Raw}))
}

// issue creates a certificate with its key, for a server with the names in hosts, or for a client.
func (a *authority) issue(name string, hosts []string, usage x509.ExtKeyUsage) (certPEM, keyPEM string, err error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return "", "", fmt.Errorf("making a key: %w", err)
	}

	template := certificateTemplate(name)
	template.KeyUsage = x509.KeyUsageDigitalSignature
	template.ExtKeyUsage = []x509.ExtKeyUsage{usage}
	for _, host := range hosts {
		if ip := net.ParseIP(host); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else {
			template.DNSNames = append(template.DNSNames, host)
		}
	}

	der, err := x509.CreateCertificate(rand.Reader, template, a.cert, key.Public(), a.key)
	if err != nil {
		return "", "", fmt.Errorf("signing the certificate of %s: %w", name, err)
	}

	keyPEM, err = keyToPEM(key)
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})), keyPEM, err
}

// certificateTemplate returns the fields that all certificates share. Validity starts a day ago, to
// allow for clock skew. It lasts ten years, because a server in a permanent directory reuses its
// certificate.
func certificateTemplate(name string) *x509.Certificate {
	return &x509.Certificate{
		SerialNumber: big.NewInt(time.Now().UnixNano()),
		Subject:      pkix.Name{CommonName: name},
		NotBefore:    time.Now().Add(-24 * time.Hour),
		NotAfter:     time.Now().Add(10 * 365 * 24 * time.Hour),
	}
}

func keyToPEM(key *ecdsa.PrivateKey) (string, error) {
	der, err := x509.MarshalPKCS8PrivateKey(key) // Java reads no other format
	if err != nil {
		return "", fmt.Errorf("encoding a key: %w", err)
	}
	return string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})), nil
}

// The names of the files in the data directory, as Postgres expects them.
const (
	caCertFile = "root.crt"
	caKeyFile  = "root.key"
	certFile   = "server.crt"
	keyFile    = "server.key"
)

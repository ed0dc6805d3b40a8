package devstack

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
)

// CA returns the path of the CA certificate. The file exists only if the config has TLS.
func (m *MySQL) CA() string { return m.filePath(caCertFile) }

// ClientCertificate creates a certificate that satisfies "REQUIRE SUBJECT '/CN=<user>'". It returns
// the paths of its files, which are in the server's directory.
func (m *MySQL) ClientCertificate(user string) (cert, key string, err error) {
	certPEM, keyPEM, err := issueClientCertificate(m.CA(), m.filePath(caKeyFile), user)
	if err != nil {
		return "", "", err
	}

	cert = user + ".crt"
	key = user + ".key"
	return m.filePath(cert), m.filePath(key), errors.Join(m.writePrivateFile(cert, certPEM), m.writePrivateFile(key, keyPEM))
}

// configureTLS creates a CA and a certificate, because MySQL's auto-generated certificate names no
// host.
func (m *MySQL) configureTLS() error {
	made, err := newCAAndServerCert(m.flavour.key, m.cfg.TLS)
	if err != nil {
		return err
	}
	return errors.Join(
		m.writePrivateFile(caCertFile, made.ca),
		m.writePrivateFile(caKeyFile, made.caKey),
		m.writePrivateFile(certFile, made.cert),
		m.writePrivateFile(keyFile, made.key),
	)
}

// copyCertificatesFrom copies another server's CA, certificate and keys to this server. A client
// can then verify either server with the same host name and CA.
func (m *MySQL) copyCertificatesFrom(other *MySQL) error {
	for _, name := range []string{caCertFile, caKeyFile, certFile, keyFile} {
		text, err := os.ReadFile(other.filePath(name))
		if err != nil {
			return fmt.Errorf("reading the certificates of %s: %w", other.name, err)
		}
		if err := m.writePrivateFile(name, string(text)); err != nil {
			return err
		}
	}
	return nil
}

func (m *MySQL) tlsSettings() map[string]string {
	switch {
	case m.cfg.TLS != nil:
		return map[string]string{"ssl_ca": m.CA(), "ssl_cert": m.filePath(certFile), "ssl_key": m.filePath(keyFile)}
	case m.flavour.key == flavourMySQL().key:
		// Disable TLS. MariaDB needs no setting, because it accepts no TLS without a certificate.
		return map[string]string{"tls_version": ""}
	default:
		return nil
	}
}

// TLSConfig returns the settings for a client that verifies the server's certificate; nil without
// TLS.
func (m *MySQL) TLSConfig() (*tls.Config, error) {
	if m.cfg.TLS == nil {
		return nil, nil //nolint:nilnil // none, which is no error
	}

	text, err := os.ReadFile(m.CA())
	if err != nil {
		return nil, fmt.Errorf("reading the authority: %w", err)
	}

	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(text)
	return &tls.Config{RootCAs: roots, ServerName: m.cfg.TLS[0], MinVersion: tls.VersionTLS12}, nil
}

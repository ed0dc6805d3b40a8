package devstack

import (
	"errors"
	"path/filepath"
)

// CA returns the path of the CA certificate, for sslrootcert. The file exists only if the config
// has TLS.
func (p *Postgres) CA() string { return filepath.Join(p.dataDir(), caCertFile) }

// ClientCertificate creates a certificate that satisfies the pg_hba.conf line "hostssl all <role>
// 127.0.0.1/32 cert". It returns the paths for sslcert and sslkey, which are in the server's
// directory.
func (p *Postgres) ClientCertificate(role string) (cert, key string, err error) {
	certPEM, keyPEM, err := issueClientCertificate(p.CA(), p.dataFile(caKeyFile), role)
	if err != nil {
		return "", "", err
	}

	cert = filepath.Join(p.dir, role+".crt")
	key = filepath.Join(p.dir, role+".key")
	return cert, key, errors.Join(p.writePrivateFile(cert, certPEM), p.writePrivateFile(key, keyPEM))
}

// configureTLS creates a CA and a certificate for the configured names. They are in the data
// directory, so a standby's base backup includes them.
func (p *Postgres) configureTLS() error {
	made, err := newCAAndServerCert("postgres", p.cfg.TLS)
	if err != nil {
		return err
	}
	return errors.Join(
		p.writePrivateFile(p.CA(), made.ca),
		p.writePrivateFile(p.dataFile(caKeyFile), made.caKey),
		p.writePrivateFile(p.dataFile(certFile), made.cert),
		p.writePrivateFile(p.dataFile(keyFile), made.key),
	)
}

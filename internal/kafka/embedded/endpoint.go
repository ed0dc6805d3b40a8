package embedded

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/flock"
)

// The broker's files, below data_dir. No node ID contains a dot, so brokerDir is never the
// directory of a node.
const (
	brokerDir   = "kafka.embedded"
	lockFile    = "lock"
	runDir      = "run" // deleted at every start; it holds the files below, and the messages
	addressFile = "address"
	certFile    = "cert.pem"
	keyFile     = "key.pem"
)

// Endpoint holds what a client needs to connect to the broker.
type Endpoint struct {
	Brokers    []string
	Properties map[string]string // librdkafka properties
}

func brokerDirPath(dataDir string) (string, error) {
	dir, err := filepath.Abs(filepath.Join(dataDir, brokerDir))
	if err != nil {
		return "", fmt.Errorf("resolving data_dir: %w", err)
	}
	return dir, nil
}

func newTLSEndpoint(certDir, address string) Endpoint {
	return Endpoint{Brokers: []string{address}, Properties: map[string]string{
		"security.protocol":        "ssl",
		"ssl.ca.location":          filepath.Join(certDir, certFile),
		"ssl.certificate.location": filepath.Join(certDir, certFile),
		"ssl.key.location":         filepath.Join(certDir, keyFile),
	}}
}

// FindEndpoint returns the endpoint of the broker that runs on a data_dir.
func FindEndpoint(dataDir string) (Endpoint, error) {
	dir, err := brokerDirPath(dataDir)
	if err != nil {
		return Endpoint{}, err
	}

	run := filepath.Join(dir, runDir)
	address, err := os.ReadFile(filepath.Join(run, addressFile))
	switch {
	case errors.Is(err, fs.ErrPermission):
		return Endpoint{}, &kafkasync.Fault{
			What: "only the user that runs the node may connect to its embedded broker",
			Err:  err,
			Fix:  "run the command as that user, or with sudo",
		}
	// A killed node leaves its files behind.
	case errors.Is(err, fs.ErrNotExist), err == nil && !isDirLocked(dir):
		return Endpoint{}, &kafkasync.Fault{
			What: "no embedded broker is running in " + dir,
			Fix:  "start the node with 'kafkasync run'; if data_dir is relative, run this command in the node's working directory",
		}
	case err != nil:
		return Endpoint{}, fmt.Errorf("reading the address of the embedded broker: %w", err)
	}
	return newTLSEndpoint(run, string(address)), nil
}

// HadUncleanShutdown reports whether a broker ran on a data_dir and was killed.
func HadUncleanShutdown(dataDir string) bool {
	dir := filepath.Join(dataDir, brokerDir)
	_, err := os.Stat(filepath.Join(dir, runDir)) // a broker creates runDir while it holds the lock
	return err == nil && !isDirLocked(dir)
}

func isDirLocked(dir string) bool { return flock.IsHeld(filepath.Join(dir, lockFile)) }

// setUpSelfSignedTLS creates one self-signed certificate, which the broker and its clients both
// present and trust. It returns the broker's TLS settings.
func setUpSelfSignedTLS(certDir string) (*tls.Config, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("generating a key: %w", err)
	}

	// The key is discarded when the process exits. The validity period is long, so that a jump of
	// the system clock cannot invalidate the certificate.
	template := &x509.Certificate{
		Subject:               pkix.Name{CommonName: "kafkasync embedded broker"},
		IPAddresses:           []net.IP{net.IPv4(127, 0, 0, 1)},
		NotBefore:             time.Unix(0, 0),
		NotAfter:              time.Now().AddDate(100, 0, 0),
		IsCA:                  true,
		BasicConstraintsValid: true,
		KeyUsage:              x509.KeyUsageDigitalSignature | x509.KeyUsageCertSign,
		ExtKeyUsage:           []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return nil, fmt.Errorf("creating a certificate: %w", err)
	}

	keyDER, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, fmt.Errorf("encoding the key: %w", err)
	}

	certPEM := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert})
	keyPEM := pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER})
	if err := os.WriteFile(filepath.Join(certDir, certFile), certPEM, 0o600); err != nil {
		return nil, err
	}
	if err := os.WriteFile(filepath.Join(certDir, keyFile), keyPEM, 0o600); err != nil {
		return nil, err
	}

	trusted := x509.NewCertPool()
	trusted.AppendCertsFromPEM(certPEM)
	return &tls.Config{
		Certificates: []tls.Certificate{{Certificate: [][]byte{cert}, PrivateKey: key}},
		ClientAuth:   tls.RequireAndVerifyClientCert,
		ClientCAs:    trusted,
		MinVersion:   tls.VersionTLS12,
	}, nil
}

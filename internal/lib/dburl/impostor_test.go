package dburl_test

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"encoding/pem"
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql"
	pgserver "github.com/kafkasync/kafkasync/source/postgres/server"
)

// certificates are those of the CA, and of the servers that a client may meet.
type certificates struct{ ca, genuine, otherHost, selfSigned tls.Certificate }

// issueCertificates runs once, because a process reads the system's CAs only once.
var issueCertificates = sync.OnceValue(func() (c certificates) {
	c.ca = issue("127.0.0.3", nil)
	c.genuine = issue("127.0.0.1", &c.ca)
	c.otherHost = issue("127.0.0.2", &c.ca)
	c.selfSigned = issue("127.0.0.1", nil)
	return c
})

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// issue returns a certificate for an IP address. Without a CA, it is self-signed.
func issue(ip string, ca *tls.Certificate) tls.Certificate {
	key := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	template := &x509.Certificate{
		IPAddresses:           []net.IP{net.ParseIP(ip)},
		NotAfter:              time.Now().Add(24 * time.Hour),
		IsCA:                  ca == nil,
		BasicConstraintsValid: true,
	}
	template.Subject.CommonName = ip

	if ca == nil {
		ca = &tls.Certificate{Leaf: template, PrivateKey: key}
	}
	der := must(x509.CreateCertificate(rand.Reader, template, ca.Leaf, key.Public(), ca.PrivateKey))
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key, Leaf: must(x509.ParseCertificate(der))}
}

// impostor measures the protection of a URL. It poses as one server after another, and records
// which of them the real source sends its login to.
type impostor struct {
	t        *testing.T
	postgres bool
	address  string
	// placeholders fills in the address and the files of a generated URL.
	placeholders *strings.Replacer
	measured     map[string]protection // by the parameters of the URL

	mu          sync.Mutex
	certificate *tls.Certificate // nil for a server without TLS
	logins      []bool           // whether each one was encrypted
}

// trustTestCA makes the test's CA the only one of the system, hides the user's Postgres settings,
// and returns the folder with the files ca, cert and key.
func trustTestCA(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	c := issueCertificates()

	for name, block := range map[string]*pem.Block{
		"ca":   {Type: "CERTIFICATE", Bytes: c.ca.Leaf.Raw},
		"cert": {Type: "CERTIFICATE", Bytes: c.genuine.Leaf.Raw},
		"key":  {Type: "PRIVATE KEY", Bytes: must(x509.MarshalPKCS8PrivateKey(c.genuine.PrivateKey))},
	} {
		if err := os.WriteFile(filepath.Join(dir, name), pem.EncodeToMemory(block), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	t.Setenv("SSL_CERT_FILE", filepath.Join(dir, "ca"))
	t.Setenv("SSL_CERT_DIR", dir)
	t.Setenv("HOME", dir)
	for _, variable := range []string{"PGSSLMODE", "PGSSLROOTCERT", "PGSSLCERT", "PGSSLKEY"} {
		t.Setenv(variable, "")
	}
	return dir
}

func startImpostor(t *testing.T, isPostgres bool, files string) *impostor {
	t.Helper()
	listener := must(new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0"))
	address := listener.Addr().String()
	ip, port, _ := strings.Cut(address, ":")

	m := &impostor{t: t, postgres: isPostgres, address: address, measured: map[string]protection{}}
	m.placeholders = strings.NewReplacer("HOST", address, "=IP", "="+ip, "=PORT", "="+port,
		"=CA", "="+files+"/ca", "=CERT", "="+files+"/cert", "=KEY", "="+files+"/key")

	var serving sync.WaitGroup
	serving.Go(func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			m.serve(conn)
		}
	})
	t.Cleanup(func() {
		listener.Close()
		serving.Wait()
	})
	return m
}

// serve holds the lock, so that the test reads logins only once the connection has ended.
func (im *impostor) serve(conn net.Conn) {
	im.mu.Lock()
	defer im.mu.Unlock()
	defer conn.Close()

	negotiate := negotiateMySQL
	if im.postgres {
		negotiate = negotiatePostgres
	}

	upgrades, err := negotiate(conn, im.certificate != nil)
	if err == nil && upgrades {
		secure := tls.Server(conn, &tls.Config{
			Certificates: []tls.Certificate{*im.certificate}, SessionTicketsDisabled: true,
			CurvePreferences: []tls.CurveID{tls.X25519}, // the default is slow under the race detector
		})
		if im.postgres {
			_, err = negotiatePostgres(secure, false)
		} else {
			_, err = secure.Read(make([]byte, 1))
		}
	}
	if err == nil {
		im.logins = append(im.logins, upgrades)
	}
}

// negotiatePostgres reads until the client either logs in, or begins a TLS handshake.
func negotiatePostgres(conn net.Conn, offersTLS bool) (upgrades bool, err error) {
	const sslRequest, cancelRequest = 80877103, 80877102
	for {
		var start struct{ Length, Code uint32 }
		switch err := binary.Read(conn, binary.BigEndian, &start); {
		case start.Code == cancelRequest:
			// pgx sends it in the background after a hang-up, even during the next attempt.
			return false, errors.New("not a login")
		case err != nil || start.Code != sslRequest:
			return false, err
		case offersTLS:
			_, err := io.WriteString(conn, "S")
			return true, err
		}

		if _, err := io.WriteString(conn, "N"); err != nil {
			return false, err
		}
	}
}

const mysqlSupportsTLS = 0x0800

func mysqlGreeting(offersTLS bool, plugin string) []byte {
	const protocol41, secureConnection = 0x0200, 0x8000
	capabilities := uint16(protocol41 | secureConnection)
	if offersTLS {
		capabilities |= mysqlSupportsTLS
	}

	greeting := []byte("\x0a8.4.0\x00" + "\x01\x00\x00\x00" + "12345678\x00") // version, thread, salt
	greeting = binary.LittleEndian.AppendUint16(greeting, capabilities)
	greeting = append(greeting, "\xff\x02\x00\x08\x00\x15"+strings.Repeat("\x00", 10)...) // charset to reserved
	return append(greeting, "123456789012\x00"+plugin+"\x00"...)
}

// negotiateMySQL does the same as negotiatePostgres.
func negotiateMySQL(conn net.Conn, offersTLS bool) (upgrades bool, err error) {
	greeting := mysqlGreeting(offersTLS, "mysql_native_password")
	if _, err := conn.Write(append([]byte{byte(len(greeting)), 0, 0, 0}, greeting...)); err != nil {
		return false, err
	}

	// A request for TLS is the first 32 bytes of a login.
	response := make([]byte, 4+32)
	_, err = io.ReadFull(conn, response)
	return binary.LittleEndian.Uint16(response[4:])&mysqlSupportsTLS != 0, err
}

// loginsTo connects to a server with this certificate.
func (im *impostor) loginsTo(url string, certificate *tls.Certificate) []bool {
	im.mu.Lock()
	im.certificate, im.logins = certificate, nil
	im.mu.Unlock()

	// Every attempt fails, because the impostor hangs up after a login.
	if im.postgres {
		if c, err := pgserver.NewConnector(pgserver.Config{URL: url}, "test", nil); err == nil {
			_, _ = c.Open(im.t.Context())
		}
	} else {
		options := mysql.Options{Selector: struct{ source.Selector }{}, Logger: slog.New(slog.DiscardHandler)}
		if s, err := mysql.New(mysql.Config{Flavour: mysql.MySQL, URL: url, ServerID: 1}, options); err == nil {
			_ = s.CheckReachable(im.t.Context())
		}
	}

	im.mu.Lock()
	defer im.mu.Unlock()
	return im.logins
}

// protectionOf returns what the source demands with a URL from a parsed config file. ok is false if
// the source does not even log in to the genuine server.
func (im *impostor) protectionOf(url string) (p protection, ok bool) {
	const unusable = -1
	_, parameters, _ := strings.Cut(strings.Replace(url, "user=cdc&", "", 1), "?")
	if p, ok := im.measured[parameters]; ok {
		return p, p != unusable
	}

	c := issueCertificates()
	switch logins := im.loginsTo(url, &c.genuine); {
	case len(logins) == 0:
		p = unusable
	case !logins[0]:
		p = plaintext
	case len(im.loginsTo(url, nil)) > 0:
		p = opportunistic
	case len(im.loginsTo(url, &c.selfSigned)) > 0:
		p = encrypted
	case len(im.loginsTo(url, &c.otherHost)) > 0:
		p = trustedCA
	default:
		p = trustedHost
	}

	im.measured[parameters] = p
	return p, p != unusable
}

package server

import (
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/awsiam"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/renewed"
	"github.com/kafkasync/kafkasync/internal/lib/textfile"
)

// Values of Config.Flavour.
const (
	MySQL   = "mysql"
	MariaDB = "mariadb"
)

// Config holds the settings under pipelines[].source.mysql or .mariadb.
type Config struct {
	Flavour  string // MySQL or MariaDB
	URL      string // mysql://user@host1:3306,host2:3306/?tls=verify-full
	Password string // needs no URL escaping; "" uses the password in the URL
	ServerID uint32 // of this node; unique among all servers and binlog readers

	AWSRegion string // if set, authenticate with IAM tokens for this region instead of a password

	// ReadURL is the URL of a read replica, or "". ReadPassword is the password for that replica.
	ReadURL, ReadPassword string

	// Cascades is the pipeline's key of that name: see package cascade.
	Cascades CascadeMode
	// NoBackfills is set by the pipeline's "backfill: off".
	NoBackfills bool
}

// CascadeMode says what to do about the changes that foreign keys make without logging them.
type CascadeMode int

// The values of CascadeMode.
const (
	CascadesAuto   CascadeMode = iota // follow them where that is possible, and otherwise detect them
	CascadesFollow                    // follow them, and report what that lacks as a problem
	CascadesOff
)

// parseAddress validates the settings and parses the URL. It reads the files that the URL names.
func (c Config) parseAddress() (*address, error) {
	if c.Flavour != MySQL && c.Flavour != MariaDB {
		return nil, fmt.Errorf("mysql source: unknown flavour %q; use %s or %s", c.Flavour, MySQL, MariaDB)
	}
	if c.ServerID == 0 {
		return nil, c.configFault("server_id is not set", "set server_id to a number that no server or other binlog reader uses")
	}

	to, err := parseURL(c.URL)
	if err != nil {
		return nil, c.configFault("url cannot be used: "+err.Error(), "correct the URL; example: mysql://cdc@db1:3306,db2:3306/?tls=verify-full")
	}

	to.currentPassword = renewed.Secret(cmp.Or(c.Password, to.password))
	if c.AWSRegion != "" {
		if to.tls.mode == tlsDisabled || to.tls.mode == tlsPreferred {
			// The IAM token is sent as a cleartext password.
			return nil, c.configFault("IAM authentication needs TLS", "add tls=verify-full to the url")
		}
		to.iam = awsiam.New(c.AWSRegion)
	}

	return to, nil
}

func (c Config) configFault(what, fix string) error {
	return &kafkasync.Fault{Class: kafkasync.Stop, What: "source." + c.Flavour + ": " + what, Fix: fix}
}

// String formats the settings with the password and the URL masked. The URL may contain a password.
func (c Config) String() string {
	return fmt.Sprintf("{Flavour:%s URL:%s Password:%s ServerID:%d}", c.Flavour, human.RedactSecret(c.URL), human.RedactSecret(c.Password), c.ServerID)
}

// GoString masks the password and the URL in the output of %#v.
func (c Config) GoString() string { return c.String() }

// MarshalText masks the password and the URL in the output of encoders such as encoding/json.
func (c Config) MarshalText() ([]byte, error) { return []byte(c.String()), nil }

// LogValue masks the password and the URL in slog's output.
func (c Config) LogValue() slog.Value { return slog.StringValue(c.String()) }

const defaultPort = "3306"

// address is a parsed URL: the hosts, the credentials and the TLS settings.
type address struct {
	hosts           []string // host:port
	user, password  string   // from the URL
	currentPassword func() string
	iam             *awsiam.Signer // nil for password authentication
	tls             tlsSettings
}

// passwordFor returns the password for a new connection to host.
func (a *address) passwordFor(ctx context.Context, host string) (string, error) {
	if a.iam == nil {
		return a.currentPassword(), nil
	}
	return a.iam.DatabaseToken(ctx, host, a.user)
}

// allowsClearText reports whether a server may ask for the password as it is. IAM needs that, and
// its token expires within minutes.
func (a *address) allowsClearText() bool {
	return a.iam != nil || a.tls.mode == tlsVerifyCA || a.tls.mode == tlsVerifyFull
}

// parseURL parses mysql://user:password@host:port,host:port/database?tls=verify-full. The database
// is ignored, because the binlog covers all databases. Errors never quote the URL, which may
// contain a password.
func parseURL(text string) (*address, error) {
	scheme, rest, ok := strings.Cut(text, "://")
	if !ok || scheme != MySQL && scheme != MariaDB {
		return nil, errors.New("the URL does not begin with mysql://")
	}

	end := strings.IndexAny(rest, "/?")
	if end < 0 {
		end = len(rest)
	}
	authority := rest[:end]
	tail := rest[end:]
	if strings.ContainsRune(tail, '#') {
		return nil, errors.New("the URL contains a # character, which must be written as %23")
	}

	var to address
	user, hosts, ok := strings.CutLast(authority, "@")
	if !ok {
		return nil, errors.New("the URL names no user")
	}
	if err := to.parseUser(user); err != nil {
		return nil, err
	}

	for host := range strings.SplitSeq(hosts, ",") {
		h, err := parseHost(host)
		if err != nil {
			return nil, err
		}
		to.hosts = append(to.hosts, h)
	}

	_, query, _ := strings.Cut(tail, "?")
	settings, err := parseURLQuery(query)
	if err != nil {
		return nil, err
	}

	to.tls, err = parseTLSSettings(settings)
	return &to, err
}

func (a *address) parseUser(text string) error {
	user, password, _ := strings.Cut(text, ":")

	var err, passwordErr error
	a.user, err = url.PathUnescape(user)
	a.password, passwordErr = url.PathUnescape(password)

	switch {
	case err != nil || passwordErr != nil: // these errors would quote the credentials
		return errors.New("the user or the password contains a % that is not part of an escape such as %25")
	case a.user == "":
		return errors.New("the URL names no user")
	}

	return nil
}

// parseHost returns host:port, using the default port if text has none.
func parseHost(text string) (string, error) {
	host := text
	port := defaultPort
	// The colons of an IPv6 address are inside brackets.
	if colon := strings.LastIndexByte(text, ':'); colon > strings.LastIndexByte(text, ']') {
		host = text[:colon]
		port = text[colon+1:]
	}

	host = strings.TrimSuffix(strings.TrimPrefix(host, "["), "]")
	if host == "" {
		return "", errors.New("the URL has an empty host")
	}

	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 {
		return "", fmt.Errorf("%q is not a port number (in the address of host %s)", port, host)
	}

	return net.JoinHostPort(host, port), nil
}

// parseURLQuery parses the URL's query string. Each parameter may appear once.
func parseURLQuery(query string) (map[string]string, error) {
	known := []string{"tls", "ssl-ca", "ssl-cert", "ssl-key"}
	values, err := url.ParseQuery(query)
	if err != nil {
		return nil, errors.New("the URL's query string cannot be parsed")
	}

	settings := make(map[string]string, len(values))
	for name, all := range values {
		if !slices.Contains(known, name) {
			return nil, fmt.Errorf("the URL has the unknown parameter %q; the valid parameters are %s", name, strings.Join(known, ", "))
		}
		if len(all) != 1 || all[0] == "" {
			return nil, fmt.Errorf("the URL parameter %s must have exactly one value", name)
		}

		settings[name] = all[0]
	}

	return settings, nil
}

// tlsSettings holds the TLS parameters of the URL.
type tlsSettings struct {
	mode        tlsMode
	roots       *x509.CertPool    // nil uses the system's CAs
	rootsDigest [sha256.Size]byte // of the file
	clientCerts []tls.Certificate
}

type tlsMode string

const (
	tlsDisabled   tlsMode = "disabled"
	tlsPreferred  tlsMode = "preferred"   // TLS if the server supports it; no verification
	tlsRequired   tlsMode = "required"    // no verification: stops eavesdropping, not impersonation
	tlsVerifyCA   tlsMode = "verify-ca"   // the certificate must be signed by a trusted CA
	tlsVerifyFull tlsMode = "verify-full" // the certificate must also match the host
)

func parseTLSSettings(settings map[string]string) (s tlsSettings, err error) {
	s.mode = tlsMode(settings["tls"])
	switch s.mode {
	case "":
		s.mode = tlsPreferred
	case tlsDisabled, tlsPreferred, tlsRequired, tlsVerifyCA, tlsVerifyFull:
	default:
		return s, fmt.Errorf("tls=%s is not a valid TLS mode; use %s, %s, %s, %s or %s",
			s.mode, tlsVerifyFull, tlsVerifyCA, tlsRequired, tlsPreferred, tlsDisabled)
	}

	if path := settings["ssl-ca"]; path != "" {
		if s.mode != tlsVerifyCA && s.mode != tlsVerifyFull {
			return s, fmt.Errorf("ssl-ca has no effect without tls=%s or tls=%s", tlsVerifyFull, tlsVerifyCA)
		}

		text, err := textfile.Read(path)
		if err != nil {
			return s, fmt.Errorf("reading ssl-ca: %w", err)
		}

		s.rootsDigest = sha256.Sum256(text)
		s.roots = x509.NewCertPool()
		if !s.roots.AppendCertsFromPEM(text) {
			return s, fmt.Errorf("ssl-ca: there is no certificate in %s", path)
		}
	}

	cert := settings["ssl-cert"]
	key := settings["ssl-key"]
	switch {
	case cert == "" && key == "":
		return s, nil
	case cert == "" || key == "":
		return s, errors.New("ssl-cert and ssl-key must be set together")
	case s.mode == tlsDisabled:
		return s, errors.New("ssl-cert has no effect with tls=disabled")
	}

	pair, err := textfile.ReadKeyPair(cert, key)
	if err != nil {
		return s, fmt.Errorf("reading ssl-cert and ssl-key: %w", err)
	}

	s.clientCerts = []tls.Certificate{pair}
	return s, nil
}

// newReloadingTLSSettings returns TLS settings that start as initial and are reloaded from the
// files named in the URL, because certificates are renewed while the process runs.
func newReloadingTLSSettings(initial tlsSettings, cfg Config, log *slog.Logger) *renewed.FileCache[tlsSettings] {
	read := func() (tlsSettings, error) {
		to, err := parseURL(cfg.URL)
		if err != nil {
			return tlsSettings{}, err
		}
		return to.tls, nil
	}

	return renewed.New(initial, read, func(err error) {
		log.Warn("the TLS files in the source's url cannot be reloaded; the previously loaded versions stay in use", "err", err)
	})
}

// config returns the TLS configuration for a host, or nil if TLS is disabled.
func (s tlsSettings) config(address string) *tls.Config {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		host = address
	}

	c := &tls.Config{MinVersion: tls.VersionTLS12, RootCAs: s.roots, Certificates: s.clientCerts, ServerName: host}
	switch s.mode {
	case tlsDisabled:
		return nil
	case tlsVerifyFull:
	case tlsVerifyCA:
		c.InsecureSkipVerify = true // VerifyConnection checks the chain, but not the host name
		c.VerifyConnection = func(state tls.ConnectionState) error {
			intermediates := x509.NewCertPool()
			for _, cert := range state.PeerCertificates[1:] {
				intermediates.AddCert(cert)
			}

			_, err := state.PeerCertificates[0].Verify(x509.VerifyOptions{Roots: s.roots, Intermediates: intermediates})
			return err
		}
	default:
		c.InsecureSkipVerify = true // these modes do not verify the certificate
	}

	return c
}

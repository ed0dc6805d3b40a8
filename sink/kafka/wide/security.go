package wide

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/lib/textfile"
)

func (c *Config) translateSecurity(p *properties, token rdkafka.TokenFunc) {
	protocol := p.choice([]string{"plaintext", "ssl", "sasl_plaintext", "sasl_ssl"}, "security.protocol")
	if strings.HasSuffix(protocol, "ssl") {
		c.options = append(c.options, kgo.DialTLSConfig(p.tlsConfig()))
	}
	if strings.HasPrefix(protocol, "sasl") {
		c.options = append(c.options, kgo.SASL(p.mechanism(token)))
	}
}

func (p *properties) tlsConfig() *tls.Config {
	p.choice([]string{"true"}, "enable.ssl.certificate.verification")
	p.choice([]string{"https"}, "ssl.endpoint.identification.algorithm")

	config := &tls.Config{RootCAs: p.roots("ssl.ca")}
	if cert, key := p.pem("ssl.certificate"), p.pem("ssl.key"); cert != nil || key != nil {
		pair, err := tls.X509KeyPair(cert, key)
		if err != nil {
			p.fail(fmt.Errorf("reading the client certificate: %w", err))
		}
		// With Certificates, Go would send none unless the broker lists the certificate's issuer.
		config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &pair, nil }
	}
	return config
}

// roots returns the configured CAs, which replace those of the system, or nil for the system's.
func (p *properties) roots(prefix string) *x509.CertPool {
	if p.left[prefix+".location"] == "probe" {
		p.text(prefix + ".location")
	}

	text := p.pem(prefix)
	if text == nil {
		return nil
	}

	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(text) {
		p.fail(fmt.Errorf("%s.* has no certificate that Go can read", prefix))
	}
	return pool
}

// pem returns the value of PREFIX.pem or the contents of PREFIX.location, or nil if neither is set.
func (p *properties) pem(prefix string) []byte {
	text := p.text(prefix + ".pem")
	path := p.text(prefix + ".location")
	switch {
	case text != "" && path != "":
		p.fail(fmt.Errorf("only librdkafka supports %[1]s.pem together with %[1]s.location", prefix))
	case text != "":
		return []byte(text)
	case path != "":
		data, err := textfile.Read(path)
		if err != nil {
			p.fail(fmt.Errorf("reading %s.location: %w", prefix, err))
		}
		return append(data, '\n') // not nil, even for an empty file
	}
	return nil
}

func (p *properties) mechanism(token rdkafka.TokenFunc) sasl.Mechanism {
	user, password := p.text("sasl.username"), p.text("sasl.password")
	switch p.text("sasl.mechanism", "sasl.mechanisms") {
	case "PLAIN":
		return plain.Auth{User: user, Pass: password}.AsMechanism()
	case "SCRAM-SHA-256":
		return scram.Auth{User: user, Pass: password}.AsSha256Mechanism()
	case "SCRAM-SHA-512":
		return scram.Auth{User: user, Pass: password}.AsSha512Mechanism()
	case "OAUTHBEARER":
		return p.bearer(token)
	}
	p.fail(errors.New("only librdkafka supports this sasl.mechanism"))
	return nil
}

func (p *properties) bearer(token rdkafka.TokenFunc) sasl.Mechanism {
	oidc := p.oidcClient() // its properties remain beside a shared token
	switch {
	case p.choice([]string{"default", "oidc"}, "sasl.oauthbearer.method") == "oidc":
		token = rdkafka.ShareTokens(oidc.token)
	case token == nil:
		p.fail(errors.New("only librdkafka supports OAUTHBEARER without OIDC or IAM"))
	default:
		p.text("sasl.oauthbearer.config") // librdkafka only passes it through
	}

	return oauth.Oauth(func(ctx context.Context) (oauth.Auth, error) {
		ctx, cancel := context.WithTimeout(ctx, rdkafka.TokenTimeout)
		defer cancel()
		value, _, err := token(ctx)
		if err != nil {
			return oauth.Auth{}, rdkafka.TokenFailure(err)
		}
		value, extensions := rdkafka.SplitToken(value)
		return oauth.Auth{Token: value, Extensions: extensions}, nil
	})
}

package schema

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/sr"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/lockout"
	"github.com/kafkasync/kafkasync/internal/lib/proxy"
	"github.com/kafkasync/kafkasync/internal/lib/redial"
	"github.com/kafkasync/kafkasync/internal/lib/textfile"
)

// Config holds the settings of the config file's `registry` section.
type Config struct {
	URL                string // without credentials; "" if there is no registry
	Username, Password string
	Token              string // a bearer token, instead of Username and Password
	CA                 string // a file of trusted certificates; defaults to the system's
}

// String returns the settings without the secrets.
func (c Config) String() string {
	return fmt.Sprintf("{URL:%s Username:%s CA:%s}", c.URL, c.Username, c.CA)
}

// GoString returns the result of String, so that %#v reveals no secrets.
func (c Config) GoString() string { return c.String() }

// MarshalText returns the result of String, so that encoding a Config reveals no secrets.
func (c Config) MarshalText() ([]byte, error) { return []byte(c.String()), nil }

const requestTimeout = 10 * time.Second

// client is a schema registry client. Its errors are Faults.
type client struct {
	url string
	api *sr.Client
}

func newClient(cfg Config) (*client, error) {
	if cfg.URL == "" {
		return nil, errors.New("setting up the schema registry: registry.url is not set")
	}

	options := []sr.ClientOpt{sr.URLs(cfg.URL), sr.UserAgent("kafkasync")}
	switch {
	case cfg.Token != "":
		options = append(options, sr.BearerToken(cfg.Token))
	case cfg.Username != "":
		options = append(options, sr.BasicAuth(cfg.Username, cfg.Password))
	}

	transport := proxy.Use(http.DefaultTransport.(*http.Transport).Clone())
	if cfg.CA != "" {
		pem, err := textfile.Read(cfg.CA)
		trusted := x509.NewCertPool()
		if err != nil || !trusted.AppendCertsFromPEM(pem) {
			return nil, &kafkasync.Fault{
				Class: kafkasync.Wait,
				What:  "no certificate can be read from " + cfg.CA,
				Err:   err,
				Fix:   "set registry.ca to a file with certificates in PEM format",
			}
		}
		transport.TLSClientConfig = &tls.Config{RootCAs: trusted, MinVersion: tls.VersionTLS12}
	}
	spaced := &lockout.Transport{Next: redial.NewTransport(transport)}
	options = append(options, sr.HTTPClient(&http.Client{Transport: spaced, Timeout: requestTimeout}))

	api, err := sr.NewClient(options...)
	if err != nil {
		return nil, fmt.Errorf("setting up the schema registry: %w", err)
	}
	return &client{url: cfg.URL, api: api}, nil
}

// version is one registered version of a subject's schema.
type version struct {
	id     int
	schema *Schema // nil if Parse does not support the schema
	text   string  // the registry's text; set only if schema is nil
}

// fetchLatestVersion returns the latest version of a subject, parsed in the given format, or nil if
// the subject has no version.
func (c *client) fetchLatestVersion(ctx context.Context, subject, format string) (*version, error) {
	found, err := c.api.SchemaByVersion(ctx, subject, -1)
	if httpStatusOf(err) == http.StatusNotFound {
		return nil, nil
	}
	if err != nil {
		return nil, c.wrapRequestError("fetching subject "+subject, err)
	}

	if rule := findRuleThatTransformsValues(found.SchemaRuleSet); rule != "" {
		return nil, &kafkasync.Fault{
			Class: kafkasync.Wait,
			What: fmt.Sprintf("subject %s requires producers to execute the schema registry rule %q, "+
				"but kafkasync does not support registry rules", subject, rule),
			Risk: "fields that the registry rule should encrypt would be published in plain text",
			Fix:  "register a schema version without the registry rule; or set a different topic or subject for the table",
		}
	}

	// Ignore the schema type in the response, because some registries omit it. Parsing is a
	// sufficient check: a schema in another format fails to parse.
	if s, ok := Parse(format, found.Schema.Schema); ok {
		return &version{id: found.ID, schema: s}, nil
	}
	return &version{id: found.ID, text: found.Schema.Schema}, nil
}

// findRuleThatTransformsValues returns the name of a Confluent data contract rule that transforms
// values on write, or "" if there is none.
func findRuleThatTransformsValues(rules *sr.SchemaRuleSet) string {
	if rules == nil {
		return ""
	}
	for _, rule := range rules.DomainRules {
		onWrite := rule.Mode == sr.SchemaRuleModeWrite || rule.Mode == sr.SchemaRuleModeWriteRead
		if !rule.Disabled && rule.Kind == sr.SchemaRuleKindTransform && onWrite {
			return cmp.Or(rule.Name, rule.Type)
		}
	}
	return ""
}

// isCompatibilityNone reports whether a subject's compatibility level is NONE. It returns false if
// the user may not read the level.
func (c *client) isCompatibilityNone(ctx context.Context, subject string) (bool, error) {
	got := c.api.Compatibility(sr.WithParams(ctx, sr.DefaultToGlobal), subject)[0]
	if httpStatusOf(got.Err) == http.StatusNotFound { // not every registry supports defaultToGlobal
		got = c.api.Compatibility(ctx)[0]
	}
	if status := httpStatusOf(got.Err); status >= http.StatusBadRequest && status < http.StatusInternalServerError {
		return false, nil
	}
	return got.Level == sr.CompatNone, c.wrapRequestError("fetching the compatibility level of subject "+subject, got.Err)
}

// rejectedError is a registry's rejection of a schema for a reason other than compatibility.
type rejectedError struct {
	error
	fix string
}

// schemaRejectionReason returns the reason if err is the registry's rejection of a schema, and nil
// otherwise.
func schemaRejectionReason(err error) error {
	answer, ok := errors.AsType[*sr.ResponseError](err)
	if !ok || answer.StatusCode != http.StatusConflict && answer.StatusCode != http.StatusUnprocessableEntity {
		return nil
	}

	const invalid, notPermitted, tooLarge = 42201, 42205, 42209
	cause := shortenHTTPError(err)
	switch answer.ErrorCode {
	case invalid:
		return &rejectedError{cause, "find the column in the registry's error, and rename or omit it under payload: in the table rule"}
	case notPermitted:
		return &rejectedError{cause, "set the mode of the subject or the registry back to READWRITE; " +
			"or, if the registry has moved, set registry.url to the new address"}
	case tooLarge:
		return &rejectedError{cause, "in the table rule, list fewer columns under payload to make the schema smaller, " +
			"and set a different topic or subject"}
	}
	return cause
}

// register adds a schema to a subject, unless the subject already has that schema, and returns the
// schema's ID. If the registry rejects the schema, `rejected` holds the reason.
func (c *client) register(ctx context.Context, subject string, s *Schema) (id int, rejected, err error) {
	id, err = c.api.RegisterSchema(ctx, subject, s.toRegistrySchema(), -1, -1)
	if rejected := schemaRejectionReason(err); rejected != nil {
		return 0, rejected, nil
	}
	return id, nil, c.wrapRequestError("registering a schema under subject "+subject, err)
}

// dryRunRegister checks whether register would succeed, without changing the registry. The subject
// must already have a version. id is always 0.
func (c *client) dryRunRegister(ctx context.Context, subject string, s *Schema) (id int, rejected, err error) {
	// Checking against the special version number asRegistration runs the same check as a real
	// registration, including the _TRANSITIVE compatibility levels. Not every registry supports
	// that number.
	const latest, asRegistration = -1, -2
	ctx = sr.WithParams(ctx, sr.Verbose)
	result, err := c.api.CheckCompatibility(ctx, subject, asRegistration, s.toRegistrySchema())
	if httpStatusOf(err) != 0 && schemaRejectionReason(err) == nil {
		result, err = c.api.CheckCompatibility(ctx, subject, latest, s.toRegistrySchema())
	}

	switch rejected := schemaRejectionReason(err); {
	case rejected != nil:
		return 0, rejected, nil
	case err == nil && !result.Is && len(result.Messages) > 0:
		return 0, fmt.Errorf("the schema is not compatible: %.300q", strings.Join(result.Messages, "; ")), nil
	case err == nil && !result.Is:
		return 0, errors.New("the schema is not compatible with the subject's versions"), nil
	}
	return 0, nil, c.wrapRequestError("checking a schema's compatibility under subject "+subject, err)
}

func (s *Schema) toRegistrySchema() sr.Schema {
	kinds := map[string]sr.SchemaType{route.Avro: sr.TypeAvro, route.Protobuf: sr.TypeProtobuf, route.JSONSchema: sr.TypeJSON}
	return sr.Schema{Schema: s.Text(), Type: kinds[s.format]}
}

// httpStatusOf returns the HTTP status of an error; 0 if it has none.
func httpStatusOf(err error) int {
	if answer, ok := errors.AsType[*sr.ResponseError](err); ok {
		return answer.StatusCode
	}
	return 0
}

// shortenHTTPError shortens an error response, which may be a proxy's whole HTML page.
func shortenHTTPError(err error) error {
	return fmt.Errorf("HTTP %d %.300q", httpStatusOf(err), err.Error())
}

// wrapRequestError wraps a request's error in a Fault with a suggested remedy. It returns nil for
// nil.
func (c *client) wrapRequestError(doing string, err error) error {
	if err == nil {
		return nil
	}

	f := &kafkasync.Fault{
		Class: kafkasync.Retry,
		What:  fmt.Sprintf("the schema registry at %s does not respond", c.url),
		Err:   err,
		Fix:   "start the registry, or correct registry.url; the changes stay in the WAL or binlog until the registry responds",
	}
	if _, untrusted := errors.AsType[*tls.CertificateVerificationError](err); untrusted {
		f.Class = kafkasync.Wait
		f.What = fmt.Sprintf("the certificate of the schema registry at %s is not trusted", c.url)
		f.Fix = "set registry.ca to a file with the CA certificate, and use the certificate's host name in registry.url"
	}

	status := httpStatusOf(err)
	switch status {
	case 0:
	case http.StatusUnauthorized, http.StatusForbidden:
		f.Class = kafkasync.Wait
		f.What = fmt.Sprintf("the schema registry at %s rejects the credentials", c.url)
		f.Fix = "correct registry.username and registry.password, or registry.token; the user must be allowed to read and write the subject"
	case http.StatusNotFound, http.StatusMethodNotAllowed:
		f.Class = kafkasync.Wait
		f.What = fmt.Sprintf("there is no schema registry at %s", c.url)
		f.Fix = "correct registry.url; Apicurio's URL ends with /apis/ccompat/v7 or /apis/ccompat/v6"
	default:
		f.What = fmt.Sprintf("the schema registry at %s returned an error", c.url)
		f.Fix = "check the schema registry's log"
	}

	if status != 0 {
		f.Err = shortenHTTPError(err)
	}
	if address, err := url.Parse(c.url); err == nil {
		proxy.Explain(f, address, status)
	}

	return fmt.Errorf("%s: %w", doing, f)
}

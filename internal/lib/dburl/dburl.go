// Package dburl translates the database URLs of frameworks, drivers and hosting providers into the
// one form that each source reads. Its errors complete the sentence "the URL ...", and quote at
// most the name of a parameter, because a password may be anywhere in an invalid URL.
package dburl

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// The kinds of databases.
const (
	Postgres = "postgres"
	MySQL    = "mysql"
	MariaDB  = "mariadb"
)

// ErrScheme is the error for a text that is no URL of a supported database.
var ErrScheme = errors.New("does not start with postgres://, mysql:// or mariadb://")

// URL is a translated database URL. Its parts stay percent-encoded as they were written, so a URL
// that needs no translation keeps its meaning, and a ${NAME} reference survives.
type URL struct {
	Kind   string
	Params []Param

	scheme, user, password, hosts, database string

	jdbc bool
	// choosesTLS is set if a parameter names the TLS level, as opposed to implying a minimum.
	choosesTLS bool
}

// Param is a parameter of a URL. Only Value is percent-encoded.
type Param struct{ Name, Value string }

var (
	schemePrefix = regexp.MustCompile(`^([A-Za-z][A-Za-z0-9+:._-]*)://`)
	goDSN        = regexp.MustCompile(`^([^:@/]*)(?::(.*))?@(tcp\([^()]*\)/.*)$`)
	keywordPair  = regexp.MustCompile(`(?s)^\s*([A-Za-z_.]+)\s*=\s*(?:'((?:[^'\\]|\\.)*)'|((?:[^\s'\\]|\\.)(?:[^\s\\]|\\.)*)|$)`)
	backslashed  = regexp.MustCompile(`(?s)\\(.)`)
)

// Parse translates a URL, a libpq connection string or a DSN of Go's MySQL driver. It does not
// validate the result. Kind is set whenever the scheme is known, even with an error.
func Parse(text string) (URL, error) {
	if m := schemePrefix.FindStringSubmatch(text); m != nil {
		return parseURL(strings.ToLower(m[1]), text[len(m[0]):])
	}
	if m := goDSN.FindStringSubmatch(text); m != nil {
		return parseURL(MySQL, escape(m[1], ":/")+":"+escape(m[2], "/")+"@"+m[3])
	}
	if keywordPair.MatchString(text) {
		return parseKeywords(text)
	}
	return URL{}, ErrScheme
}

// kindOf finds the database among the words of a scheme, as in jdbc:mysql or postgresql+psycopg.
func kindOf(scheme string) string {
	for _, word := range strings.FieldsFunc(scheme, func(r rune) bool { return strings.ContainsRune(":+-", r) }) {
		switch word {
		case Postgres, "postgresql", "postgis", "pgsql", "psql", "timescale", "timescalegis":
			return Postgres
		case MySQL, "mysql2", "trilogy", "mysqlgis", "mysql2rgeo", "mysql2spatial":
			return MySQL
		case MariaDB:
			return MariaDB
		}
	}
	return ""
}

func parseURL(scheme, rest string) (URL, error) {
	u := URL{Kind: kindOf(scheme), jdbc: strings.HasPrefix(scheme, "jdbc:")}
	if u.Kind == "" || aboutTLS.MatchString(scheme) {
		return URL{}, ErrScheme
	}
	if scheme == "postgresql" {
		u.scheme = scheme
	}

	// As in libpq, a ? before the @ belongs to the password.
	authority, _, _ := strings.Cut(rest, "/")
	start := strings.IndexByte(authority, '@') + 1
	address, query, _ := strings.Cut(rest[start:], "?")
	address = rest[:start] + address
	if at := strings.LastIndexByte(address, '@'); at >= 0 {
		u.user, u.password, _ = strings.Cut(address[:at], ":")
		address = address[at+1:]
	}

	u.hosts, u.database, _ = strings.Cut(address, "/")
	if inner, ok := strings.CutPrefix(u.hosts, "tcp("); ok {
		u.hosts = strings.TrimSuffix(inner, ")")
	}

	if err := u.parseQuery(query); err != nil {
		return u, err
	}
	err := u.translate(scheme)
	return u, err
}

// parseQuery parses the text after the ?.
func (u *URL) parseQuery(query string) error {
	// Postgres's JDBC driver decodes a + as a space, and allows a flag without a value.
	lenient := u.jdbc && u.Kind == Postgres

	for pair := range strings.FieldsFuncSeq(query, func(r rune) bool { return r == '&' }) {
		name, value, hasValue := strings.Cut(pair, "=")
		isFlag := name == "ssl" || applicationOnly.MatchString(fold(name))
		if !hasValue && (!lenient || !isFlag) {
			return errors.New("has invalid parameters after the ?")
		}

		if lenient {
			value = strings.NewReplacer("+", "%20", " ", "%20", "=", "%3D", ";", "%3B").Replace(value)
		}
		u.Params = append(u.Params, Param{Unescape(name), value})
	}
	return nil
}

// parseKeywords parses libpq's "host=db user=cdc dbname='my shop'".
func parseKeywords(text string) (URL, error) {
	u := URL{Kind: Postgres}
	var hosts, ports []string
	for strings.TrimSpace(text) != "" {
		m := keywordPair.FindStringSubmatch(text)
		if m == nil {
			return u, errors.New("is not a list of keyword=value: put a value that contains spaces in single quotes")
		}
		text = text[len(m[0]):]

		switch value := backslashed.ReplaceAllString(m[2]+m[3], "$1"); m[1] {
		case "host":
			hosts = strings.Split(escape(value, "/"), ",")
		case "port":
			ports = strings.Split(escape(value, "/"), ",")
		case "user":
			u.user = escape(value, ":/")
		case "dbname":
			u.database = escape(value, "/")
		default:
			u.Params = append(u.Params, Param{m[1], escape(value, "")})
		}
	}

	for i, host := range hosts {
		if strings.Contains(host, ":") {
			hosts[i] = "[" + host + "]"
		}
		if len(ports) == 1 || len(ports) == len(hosts) {
			hosts[i] = strings.TrimSuffix(hosts[i]+":"+ports[i%len(ports)], ":")
		}
	}

	u.hosts = strings.Join(hosts, ",")
	if len(ports) > 0 && (len(hosts) == 0 || len(ports) > 1 && len(ports) != len(hosts)) {
		u.Params = append(u.Params, Param{"port", strings.Join(ports, ",")})
	}

	err := u.translate("")
	return u, err
}

// escape percent-encodes the characters that have a meaning in a query, and those in also.
func escape(text, also string) string {
	var out strings.Builder
	for _, c := range []byte(text) {
		if c <= ' ' || strings.IndexByte("%&=+#;@?"+also, c) >= 0 {
			fmt.Fprintf(&out, "%%%02X", c)
		} else {
			out.WriteByte(c)
		}
	}
	return out.String()
}

// Unescape decodes a part of a URL. A part with an invalid escape is returned unchanged.
func Unescape(text string) string {
	if plain, err := url.PathUnescape(text); err == nil {
		return plain
	}
	return text
}

// Text returns the URL for the source, including its password.
func (u URL) Text() string {
	text := u.user
	if u.password != "" {
		text += ":" + u.password
	}
	if text != "" {
		text += "@"
	}

	text = cmp.Or(u.scheme, u.Kind) + "://" + text + u.hosts + "/" + u.database
	separator := "?"
	for _, p := range u.Params {
		text += separator + escape(p.Name, "") + "=" + p.Value
		separator = "&"
	}
	return text
}

// Has reports whether the URL has a parameter.
func (u URL) Has(name string) bool {
	return slices.ContainsFunc(u.Params, func(p Param) bool { return p.Name == name })
}

// Get returns the value of a parameter, still percent-encoded. As in libpq, the last one counts.
func (u URL) Get(name string) (value string) {
	for _, p := range u.Params {
		if p.Name == name {
			value = p.Value
		}
	}
	return value
}

// Hosts returns the comma-separated list of host[:port].
func (u URL) Hosts() string { return cmp.Or(Unescape(u.Get("host")), u.hosts) }

// Database returns the name of the database, or "".
func (u URL) Database() string { return Unescape(cmp.Or(u.Get("dbname"), u.database)) }

// Password returns the password, or "".
func (u URL) Password() string { return Unescape(cmp.Or(u.Get("password"), u.password)) }

// WithoutPassword returns the URL without its password, and with the usual scheme of its kind.
func (u URL) WithoutPassword() URL {
	u.scheme = ""
	u.password = ""
	u.Params = without(u.Params, "password")
	return u
}

func without(params []Param, name string) []Param {
	return slicesx.WithoutFunc(params, func(p Param) bool { return p.Name == name })
}

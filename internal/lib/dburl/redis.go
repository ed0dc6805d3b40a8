package dburl

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"
)

var (
	redisScheme = regexp.MustCompile(`^(?:(redis|valkey|rediscache|hiredis|tcp)|rediss|valkeys|tls|(?:redis|valkey)\+(?:tls|ssl))$`)
	// azureString is the connection string that Azure shows: HOST:6380,password=...,ssl=True.
	azureString = regexp.MustCompile(`^[\w.-]+:\d+(,\w+=[^,]*)+$`)
	// redisTLS matches the folded NAME=VALUE of parameters that ask for a verified TLS connection.
	redisTLS = regexp.MustCompile(`^((use)?(ssl|tls)|sslcheckhostname)=(true|1)$|^sslcertreqs=(cert)?required$`)
	// redisClientOnly adds the parameters of Redis clients to applicationOnly.
	redisClientOnly = regexp.MustCompile(`^([a-z]*timeout|socketkeepalive|healthcheckinterval|retryonerror|(max)?retries|reconnectattempts|` +
		`abortconnect|decoderesponses|protocol|family|driver|persistent|client(name|class)|(parser|connectionpool)class|ignoreexceptions)$`)
)

// Redis translates a Redis URL into redis://USER:PASSWORD@HOST/DATABASE, or rediss:// for TLS. It
// returns a text that is no Redis URL unchanged.
func Redis(text string) (string, error) {
	given := text
	if azureString.MatchString(text) {
		host, options, _ := strings.Cut(text, ",")
		given = "redis://" + host + "?" + strings.NewReplacer(",", "&", "&", "%26", "%", "%25", "#", "%23").Replace(options)
	}

	u, err := url.Parse(given)
	switch {
	case err != nil || !redisScheme.MatchString(u.Scheme):
		return text, nil //nolint:nilerr // the target reports an invalid URL, without quoting it
	case strings.Contains(u.Path+u.Fragment, "@"):
		return "", errors.New("has an @ after the host: if the password contains /, ? or #, move it to the password key")
	case u.RawQuery == "" && (u.Scheme == "redis" || u.Scheme == "rediss"):
		return text, nil
	}

	secure := redisScheme.FindStringSubmatch(u.Scheme)[1] == ""
	off := ""
	user := u.User.Username()
	password, _ := u.User.Password()

	var params []Param
	for pair := range strings.FieldsFuncSeq(u.RawQuery, func(r rune) bool { return r == '&' }) {
		name, value, _ := strings.Cut(pair, "=")
		params = append(params, Param{name, value})
	}

	for i, p := range params {
		name := fold(p.Name)
		value := Unescape(p.Value)
		switch {
		case name == "db" || name == "database" || name == "defaultdatabase":
			u.Path = "/" + value
		case name == "user" || name == "username":
			user = value
		case name == "password":
			password = value
		case redisTLS.MatchString(name + "=" + fold(value)):
			secure = true
		case slices.Contains([]string{"ssl", "tls", "usessl"}, name) && tlsLevels(name)[fold(value)] == disabled:
			off = p.Name
		case aboutTLS.MatchString(name) && mayName(params, i) || name == "skipverify":
			return "", fmt.Errorf("has the TLS parameter %s, which kafkasync cannot translate: remove it, and use rediss:// "+
				"with the target's ca, cert and key; the server's certificate is always verified", p.Name)
		case aboutTLS.MatchString(name), !applicationOnly.MatchString(name) && !redisClientOnly.MatchString(name):
			return "", unknownParamError(params, i, "db, username, password, ssl")
		}
	}

	if secure && off != "" {
		return "", errors.New("asks for TLS, but disables it with " + off)
	}

	u.Scheme = "redis"
	u.RawQuery = ""
	u.User = nil
	if secure {
		u.Scheme = "rediss"
	}
	if cmp.Or(user, password) != "" {
		u.User = url.UserPassword(user, password)
	}
	return u.String(), nil
}

package dburl

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// tlsLevel is what a URL demands of TLS. Higher levels are stricter.
type tlsLevel int

const (
	unspecified tlsLevel = iota
	disabled
	preferred
	required
	verifyCA
	verifyFull
)

// dialect describes the parameters of one source.
type dialect struct {
	native  []string          // the source's own parameters that other drivers spell differently
	renamed map[string]string // by folded name
	mode    string            // the parameter for the TLS level
	modes   []string          // its values, by tlsLevel
}

func dialectOf(kind string) dialect {
	if kind == Postgres {
		return dialect{
			native: []string{"sslmode", "connect_timeout", "application_name"},
			renamed: map[string]string{
				"username": "user", "database": "dbname", "sslrootcert": "sslrootcert", "sslcert": "sslcert", "sslkey": "sslkey",
				"channelbinding": "channel_binding", "sslnegotiation": "sslnegotiation", "gssencmode": "gssencmode",
				"schema": "search_path", "currentschema": "search_path", "schemasearchpath": "search_path",
			},
			mode: "sslmode", modes: []string{"", "disable", "prefer", "require", "verify-ca", "verify-full"},
		}
	}
	return dialect{
		native: []string{"tls", "ssl-ca", "ssl-cert", "ssl-key"},
		renamed: map[string]string{
			"user": "user", "username": "user", "password": "password",
			"sslca": "ssl-ca", "sslrootcert": "ssl-ca", "serversslcert": "ssl-ca", "sslcert": "ssl-cert", "sslkey": "ssl-key",
		},
		mode: "tls", modes: []string{"", "disabled", "preferred", "required", "verify-ca", "verify-full"},
	}
}

// applicationOnly matches the folded names of parameters that tune the application's pool, or how
// its driver waits, prepares statements and converts values. None of them concerns TLS.
var applicationOnly = regexp.MustCompile(`^(` +
	`pool(size|timeout|recycle|preping|(max|min)[a-z]*)?|(max|min)(connections|poolsize|overflow|idle[a-z]*)|connectionlimit|` +
	`connmaxage|connhealthchecks|reapingfrequency|pgbouncer|supa|(auto)?reconnect|tcpkeepalive|advisorylocks|applicationname|` +
	`(checkout|idle|connect|login|socket|read|write)?timeout|(prepared)?statement(s|limit|cache[a-z]*)|preparethreshold|` +
	`(cache|useserver)prepstmts|prepstmtcache[a-z]*|rewritebatched(statements|inserts)|allowmultiqueries|multistatements|interpolateparams|` +
	`encoding|charset|characterencoding|collation|useunicode|parsetime|loc|(server|connection)timezone|zerodatetimebehavior|` +
	`uselegacydatetimecode|tinyint1isbit|stringtype|createdatabaseifnotexist|permitmysqlscheme)$`)

var (
	aboutTLS      = regexp.MustCompile(`(?i)ssl|tls|certificate|keystore|truststore`)
	parameterName = regexp.MustCompile(`^[a-zA-Z][a-zA-Z_-]*$`)
)

// fold removes the differences between sslMode, ssl-mode and SSL_MODE.
func fold(text string) string {
	return strings.NewReplacer("_", "", "-", "", " ", "").Replace(strings.ToLower(text))
}

// tlsLevels returns the level that each folded value of a parameter demands, or nil if the
// parameter is not such a switch.
func tlsLevels(name string) map[string]tlsLevel {
	flag := func(on, off tlsLevel) map[string]tlsLevel {
		return map[string]tlsLevel{"true": on, "1": on, "false": off, "0": off}
	}
	switch name {
	case "sslmode", "ssl", "tls":
		return map[string]tlsLevel{
			"disable": disabled, "disabled": disabled, "false": disabled, "0": disabled, "allow": preferred, "prefer": preferred, "preferred": preferred,
			"require": required, "required": required, "noverify": required, "skipverify": required, "trust": required,
			"verifyca": verifyCA, "verifyfull": verifyFull, "verifyidentity": verifyFull, "true": verifyFull, "1": verifyFull,
			`{"rejectunauthorized":true}`: verifyFull, `{"rejectunauthorized":false}`: required,
		}
	case "usessl":
		return flag(required, disabled)
	case "requiressl", "trustservercertificate":
		return flag(required, unspecified)
	case "ssldisabled":
		return flag(disabled, unspecified)
	case "verifyservercertificate", "sslverifycert":
		return flag(verifyCA, unspecified)
	case "sslverify", "sslverifyidentity", "sslverifyservercert":
		return flag(verifyFull, unspecified)
	case "sslcheckhostname":
		return flag(verifyFull, verifyCA)
	case "sslaccept":
		return map[string]tlsLevel{"strict": verifyFull, "acceptinvalidcerts": required}
	case "sslfactory":
		return map[string]tlsLevel{"org.postgresql.ssl.nonvalidatingfactory": required, "org.postgresql.ssl.defaultjavasslfactory": unspecified}
	// The sources already behave as these values ask.
	case "enabledtlsprotocols", "tlsversions":
		return map[string]tlsLevel{"tlsv1.2": unspecified, "tlsv1.2,tlsv1.3": unspecified}
	case "allowpublickeyretrieval":
		return map[string]tlsLevel{"true": unspecified}
	}
	return nil
}

// tlsDemands collects the TLS switches of a URL.
type tlsDemands struct {
	strictest tlsLevel
	implied   tlsLevel // applies only if no parameter names a level
	off, on   string   // a parameter that disables TLS, and one that needs it
}

func (t *tlsDemands) add(name string, level tlsLevel) {
	if t.strictest = max(t.strictest, level); level == disabled {
		t.off = name
	} else if level >= required {
		t.on = name
	}
}

// translate replaces the parameters of other drivers with those of the source. Where drivers
// disagree about a TLS parameter, the stricter meaning applies.
func (u *URL) translate(jdbc bool) error {
	d, given := dialectOf(u.Kind), u.Params
	u.Params = nil
	var tls tlsDemands
	for i, p := range given {
		name, value := fold(p.Name), fold(Unescape(p.Value))
		levels := tlsLevels(name)
		level, known := levels[value]
		switch {
		case p.Name == d.mode && (!known || value == "allow" || slices.Contains(d.modes, p.Value)),
			p.Name != d.mode && slices.Contains(d.native, p.Name),
			u.Kind == Postgres && !jdbc && p == Param{"ssl", "true"}: // libpq's sslmode=require
			u.Params = append(u.Params, p)
		case jdbc && name == "ssl" && (value == "true" || value == ""), u.Kind == MariaDB && name == "usessl" && level == required:
			tls.implied, tls.on = verifyFull, p.Name
		case known:
			tls.add(p.Name, level)
		case levels != nil:
			return fmt.Errorf("has a value of %s that kafkasync cannot translate: replace that parameter with %s=%s, or another mode", p.Name, d.mode, d.modes[verifyFull])
		case applicationOnly.MatchString(name), d.renamed[name] == "search_path" && p.Value == "public": // poolers reject search_path
		case u.Kind == Postgres && name == "targetservertype":
			words := strings.NewReplacer("master", "primary", "secondary", "standby", "slave", "standby", "prefer", "prefer-")
			u.Params = append(u.Params, Param{"target_session_attrs", words.Replace(value)})
		case d.renamed[name] != "" || u.Kind == Postgres: // Postgres rejects, by name, what is not one of its settings
			u.Params = append(u.Params, Param{cmp.Or(d.renamed[name], p.Name), p.Value})
		default:
			return unknownParamError(given, i, d)
		}
	}
	if u.Kind != Postgres {
		u.moveCredentialsBeforeHosts()
		if u.Has("ssl-ca") {
			tls.implied = verifyFull
		}
	}
	return u.setTLSMode(d, tls)
}

func (u *URL) moveCredentialsBeforeHosts() {
	if user := u.Get("user"); user != "" {
		u.user = escape(Unescape(user), ":/")
	}
	if password := u.Get("password"); password != "" {
		u.password = escape(Unescape(password), "/")
	}
	u.Params = without(without(u.Params, "user"), "password")
}

// setTLSMode sets the source's own TLS parameter to the strictest level that the URL demands.
func (u *URL) setTLSMode(d dialect, tls tlsDemands) error {
	if tls.strictest == unspecified && tls.on == "" && (tls.implied == unspecified || u.Has(d.mode)) {
		return nil
	}
	for _, p := range u.Params {
		level, known := tlsLevels(d.mode)[fold(p.Value)]
		switch {
		case p.Name == "ssl":
			tls.add(p.Name, required)
		case p.Name == d.mode && !known:
			return nil // Validate refuses it
		case p.Name == d.mode:
			tls.add(p.Name, level)
		}
	}
	if tls.off != "" && tls.on != "" {
		return fmt.Errorf("disables TLS with %s, but needs TLS for %s: remove one of the two", tls.off, tls.on)
	}
	u.Params = append(without(without(u.Params, "ssl"), d.mode), Param{d.mode, d.modes[cmp.Or(tls.strictest, tls.implied)]})
	return nil
}

// unknownParamError names params[i], unless it could be the rest of a password that contains ? or &.
func unknownParamError(params []Param, i int, d dialect) error {
	name, supported := params[i].Name, ": the supported parameters are "+strings.Join(d.native, ", ")
	suspect := slices.ContainsFunc(params[:i], func(p Param) bool { return fold(p.Name) == "password" }) ||
		slices.ContainsFunc(params[i:], func(p Param) bool { return strings.Contains(p.Name+p.Value, "@") })
	if !parameterName.MatchString(name) || suspect && !aboutTLS.MatchString(name) {
		return errors.New("has an unknown parameter" + supported)
	}
	return errors.New("has the unknown parameter " + name + supported)
}

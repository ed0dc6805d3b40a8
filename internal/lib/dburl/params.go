package dburl

import (
	"errors"
	"regexp"
	"slices"
	"strings"
)

// dialect describes the parameters of one source.
type dialect struct {
	native    []string          // the source's own parameters that other drivers spell differently
	renamed   map[string]string // by folded name
	supported string            // the parameters that an error recommends
	mode      string            // the parameter for the TLS level
	modes     []string          // its values, by tlsLevel
}

func dialectOf(kind string) dialect {
	if kind == Postgres {
		return dialect{
			native: []string{"connect_timeout", "application_name"},
			renamed: map[string]string{
				"username":         "user",
				"password":         "password",
				"database":         "dbname",
				"sslrootcert":      "sslrootcert",
				"sslcert":          "sslcert",
				"sslkey":           "sslkey",
				"channelbinding":   "channel_binding",
				"requireauth":      "require_auth",
				"sslnegotiation":   "sslnegotiation",
				"gssencmode":       "gssencmode",
				"schema":           "search_path",
				"currentschema":    "search_path",
				"schemasearchpath": "search_path",
			},
			supported: "sslmode, sslrootcert, sslcert, sslkey, most of libpq's other options, and the server's settings",
			mode:      "sslmode",
			modes:     []string{"", "disable", "prefer", "require", "verify-ca", "verify-full"},
		}
	}

	return dialect{
		renamed: map[string]string{
			"user":          "user",
			"username":      "user",
			"password":      "password",
			"sslca":         "ssl-ca",
			"sslrootcert":   "ssl-ca",
			"serversslcert": "ssl-ca",
			"sslcert":       "ssl-cert",
			"sslkey":        "ssl-key",
		},
		supported: "tls, ssl-ca, ssl-cert, ssl-key",
		mode:      "tls",
		modes:     []string{"", "disabled", "preferred", "required", "verify-ca", "verify-full"},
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
	aboutTLS = regexp.MustCompile(`(?i)ssl|tls|certificate|keystore|truststore`)
	// postgresOption matches the TLS options that the Postgres source takes as they are, and the
	// other options and server settings whose names are a single word.
	postgresOption = regexp.MustCompile(`^(ssl(password|sni|certmode|compression|_renegotiation_limit)|` +
		`host|port|dbname|user|passfile|service|servicefile|keepalives|krbsrvname|krbspn|gsslib|gssdelegation|authtype|tty|` +
		`options|replication|(?i:timezone|datestyle|intervalstyle|role|jit|geqo|xmlbinary|xmloption))$`)
	// postgresSetting matches the form of all other names, as in work_mem or app.tenant.
	postgresSetting = regexp.MustCompile(`^[a-z]{2,}([_.][a-z][a-z0-9]*)+$`)
	// unsupportedLogin matches libpq's options for OAuth and SCRAM keys, which have that form too.
	unsupportedLogin = regexp.MustCompile(`^(oauth_[a-z_]+|scram_(client|server)_key)$`)
)

// fold removes the differences between sslMode, ssl-mode and SSL_MODE.
func fold(text string) string {
	return strings.Map(func(r rune) rune {
		if strings.ContainsRune("_- ", r) {
			return -1
		}
		return r
	}, strings.ToLower(text))
}

// translate replaces the parameters of the URL's own driver with those of the source. scheme is
// the one that the URL was written with.
func (u *URL) translate(scheme string) error {
	d := dialectOf(u.Kind)
	tls := tlsDemands{given: *u, driver: u.driver(scheme), dialect: d}
	params := u.Params
	if tls.driver == prisma {
		params = u.withPrismaCA()
	}

	u.Params = nil
	for i, p := range params {
		name := fold(p.Name)

		switch {
		case tlsLevels(name) != nil:
			if err := tls.addSwitch(p); err != nil {
				return err
			}
			if p.Name == d.mode {
				u.Params = append(u.Params, p)
			}
		case slices.Contains(d.native, p.Name):
			u.Params = append(u.Params, p)
		case applicationOnly.MatchString(name):
		case d.renamed[name] == "search_path" && p.Value == "public": // poolers reject search_path
		case u.Kind == Postgres && name == "targetservertype":
			words := strings.NewReplacer("master", "primary", "secondary", "standby", "slave", "standby", "prefer", "prefer-")
			u.Params = append(u.Params, Param{"target_session_attrs", words.Replace(fold(Unescape(p.Value)))})
		case d.renamed[name] == "gssencmode" && !worksWithoutGSS(p.Value):
			return errors.New("demands GSSAPI encryption, which kafkasync does not support: replace gssencmode with sslmode=verify-full")
		case d.renamed[name] != "":
			tls.addFile(p.Name, d.renamed[name])
			u.Params = append(u.Params, Param{d.renamed[name], p.Value})
		case u.Kind == Postgres && mayPassToPostgres(params, i):
			u.Params = append(u.Params, p)
		default:
			return unknownParamError(params, i, d.supported)
		}
	}

	if u.Kind != Postgres {
		u.moveCredentialsBeforeHosts()
	}
	return u.setTLSMode(&tls)
}

// worksWithoutGSS reports whether a gssencmode allows a connection without GSSAPI encryption. A
// ${NAME} reference is checked once it is expanded.
func worksWithoutGSS(mode string) bool {
	return slices.Contains([]string{"disable", "allow", "prefer"}, mode) || strings.HasPrefix(mode, "${")
}

// mayPassToPostgres reports whether the driver may get params[i] as it is. The driver sends what it
// does not know to the server, which rejects and logs a name that is not one of its settings. That
// is too late for an option that protects the login, because the login comes first, and must not
// happen to a password.
func mayPassToPostgres(params []Param, i int) bool {
	switch name := params[i].Name; {
	case postgresOption.MatchString(name):
		return true
	case aboutTLS.MatchString(name) && !strings.Contains(name, "."), unsupportedLogin.MatchString(name):
		return false
	case !strings.ContainsAny(name, "_."): // no setting, but a driver's option such as hostaddr
		return false
	default:
		return postgresSetting.MatchString(name) || !mayBePartOfPassword(params, i)
	}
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

// Inherit returns the URL of a replica with the parameters of its primary that it does not set.
// The primary's TLS mode applies only where it makes the replica's stricter.
func (u URL) Inherit(primary URL) URL {
	mode := dialectOf(u.Kind).mode
	own := []string{"host", "port", "user", "password", "dbname", "target_session_attrs"}

	heir := u
	heir.Params = slices.Clone(u.Params)
	for _, p := range primary.Params {
		switch {
		case p.Name == mode:
			if !u.choosesTLS && primary.level() > max(u.level(), preferred) {
				heir.Params = append(without(heir.Params, mode), p)
			}
		case !u.Has(p.Name) && !slices.Contains(own, p.Name):
			heir.Params = append(heir.Params, p)
		}
	}

	if heir.Validate() != nil { // such as the primary's ssl-ca with tls=required
		return u
	}
	return heir
}

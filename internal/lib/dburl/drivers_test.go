package dburl_test

import (
	"math/rand/v2"
	"slices"
	"strings"
)

// This file models how each driver reads the TLS parameters of its URLs. It follows the drivers'
// sources and manuals, and shares nothing with the package under test.

// protection is what a client demands of a server before it logs in.
type protection int

const (
	plaintext protection = iota // also the result for a URL that the driver rejects
	opportunistic
	encrypted
	trustedCA
	trustedHost
)

func (p protection) String() string {
	return []string{"plaintext", "TLS if offered", "TLS", "a trusted CA", "a trusted CA and the host name"}[p]
}

// query holds NAME=VALUE pairs. CA, CERT and KEY in a value stand for files.
type query []string

// last returns the value of a parameter. In all drivers, the last one counts.
func (q query) last(name string) (value string, ok bool) {
	for _, pair := range q {
		if n, v, _ := strings.Cut(pair, "="); n == name {
			value, ok = v, true
		}
	}
	return value, ok
}

func (q query) get(name string) string {
	value, _ := q.last(name)
	return value
}

func (q query) has(names ...string) bool {
	return slices.ContainsFunc(names, func(name string) bool {
		_, ok := q.last(name)
		return ok
	})
}

// driver is the model of one driver.
type driver struct {
	name, kind string
	forms      []string // URLs up to their parameters; HOST stands for the address
	own        []string // each entry is one or more parameters
	// strict is set if the driver rejects the parameters of others, instead of ignoring them.
	strict  bool
	protect func(query) protection
}

func options(name string, values ...string) (pairs []string) {
	for _, value := range values {
		pairs = append(pairs, name+"="+value)
	}
	return pairs
}

func flags(names ...string) (pairs []string) {
	for _, name := range names {
		pairs = append(pairs, options(name, "true", "false")...)
	}
	return pairs
}

const (
	trustingFactory = "org.postgresql.ssl.NonValidatingFactory"
	javaFactory     = "org.postgresql.ssl.DefaultJavaSSLFactory"
)

func drivers() []driver {
	sslmodes := options("sslmode", "disable", "allow", "prefer", "require", "verify-ca", "verify-full")
	libpqOptions := slices.Concat(sslmodes,
		[]string{"sslrootcert=CA", "sslrootcert=system", "requiressl=1", "sslcert=CERT&sslkey=KEY"})
	prismaOptions := append(options("sslaccept", "strict", "accept_invalid_certs"), "sslcert=CA", "connection_limit=1")

	return []driver{{
		name: "libpq", kind: "postgres", strict: true, protect: libpq,
		forms: []string{"postgres://cdc@HOST/shop?", "postgresql+psycopg://cdc@HOST/shop?", "postgis://cdc@HOST/shop?"},
		own:   append([]string{"ssl=true"}, libpqOptions...),
	}, {
		name: "libpq keywords", kind: "postgres", strict: true, protect: libpq,
		forms: []string{"host=IP port=PORT user=cdc dbname=shop "}, own: libpqOptions,
	}, {
		name: "asyncpg", kind: "postgres", strict: true,
		protect: func(q query) protection { return postgresMode(q.get("ssl")) },
		forms:   []string{"postgresql+asyncpg://cdc@HOST/shop?"},
		own:     options("ssl", "disable", "allow", "prefer", "require", "verify-ca", "verify-full"),
	}, {
		name: "pgjdbc", kind: "postgres", protect: pgjdbc,
		forms: []string{"jdbc:postgresql://HOST/shop?user=cdc&"},
		own: slices.Concat(sslmodes, flags("ssl"), []string{"ssl", "sslrootcert=CA"},
			options("sslfactory", trustingFactory, javaFactory)),
	}, {
		name: "Prisma on Postgres", kind: "postgres", protect: prismaOnPostgres,
		forms: []string{"postgresql://cdc@HOST/shop?schema=public&"},
		own:   append(options("sslmode", "disable", "prefer", "require"), prismaOptions...),
	}, {
		name: "Prisma on MySQL", kind: "mysql", protect: prismaOnMySQL,
		forms: []string{"mysql://cdc@HOST/shop?"}, own: prismaOptions,
	}, {
		name: "kafkasync", kind: "mariadb", strict: true, protect: native,
		forms: []string{"mysql://cdc@HOST/?", "mariadb://cdc@HOST/?"},
		own: append(options("tls", "disabled", "preferred", "required", "verify-ca", "verify-full"),
			"ssl-ca=CA", "ssl-cert=CERT&ssl-key=KEY"),
	}, {
		name: "Connector/J", kind: "mysql", protect: connectorJ,
		forms: []string{"jdbc:mysql://HOST/shop?user=cdc&"},
		own: append(options("sslMode", "DISABLED", "PREFERRED", "REQUIRED", "VERIFY_CA", "VERIFY_IDENTITY"),
			flags("useSSL", "requireSSL", "verifyServerCertificate")...),
	}, {
		name: "MariaDB Connector/J", kind: "mariadb", protect: mariadbJ,
		forms: []string{
			"jdbc:mariadb://HOST/shop?user=cdc&", "jdbc:mysql://HOST/shop?user=cdc&permitMysqlScheme=true&",
			"jdbc:mysql:sequential://HOST/shop?user=cdc&",
		},
		own: slices.Concat(options("sslMode", "disable", "trust", "verify-ca", "verify-full"),
			flags("useSSL", "useSsl", "trustServerCertificate"), []string{"serverSslCert=CA"}),
	}, {
		name: "mysql2", kind: "mysql", protect: mysql2,
		forms: []string{"mysql2://cdc@HOST/shop?"},
		own: append(options("ssl_mode", "disabled", "preferred", "required", "verify_ca", "verify_identity"),
			"sslverify=true", "sslca=CA", "sslcert=CERT&sslkey=KEY"),
	}, {
		name: "PyMySQL", kind: "mysql", strict: true, protect: pyMySQL,
		forms: []string{"mysql+pymysql://cdc@HOST/shop?", "mariadb+pymysql://cdc@HOST/shop?"},
		own: append(flags("ssl_check_hostname"),
			"ssl_disabled=true", "ssl_verify_cert=true", "ssl_verify_identity=true",
			"ssl_ca=CA", "ssl_cert=CERT&ssl_key=KEY"),
	}, {
		name: "Go", kind: "mysql", strict: true, protect: goMySQL,
		forms: []string{"cdc@tcp(HOST)/shop?"}, own: options("tls", "true", "false", "skip-verify", "preferred"),
	}, {
		name: "node-postgres", kind: "postgres", strict: true, protect: nodePostgres,
		forms: []string{"postgres://cdc@HOST/shop?"}, own: options("ssl", "true", "1", "no-verify"),
	}}
}

// generate returns a URL with up to four parameters. Users copy parameters between drivers, so some
// are those of any other driver. floor is the least protection that the URL may get.
func (d *driver) generate(random *rand.Rand, all []driver) (url string, q query, floor protection) {
	rejected := false
	for range random.IntN(5) {
		entry := pick(random, d.own)
		if random.IntN(4) == 0 {
			entry = pick(random, pick(random, all).own)
		}

		rejected = rejected || d.strict && !slices.Contains(d.own, entry)
		q = append(q, strings.Split(entry, "&")...)
	}

	form := pick(random, d.forms)
	url = form + strings.Join(q, "&")
	if strings.HasSuffix(form, " ") {
		url = form + strings.Join(q, " ")
	}

	// kafkasync's own way to prefer plaintext overrides a driver's default, but no demand.
	optsOut := slices.ContainsFunc(q, func(pair string) bool {
		return pair == "tls=disabled" || pair == "sslmode=disable" || pair == "sslmode=allow"
	})
	floor = d.protect(q)
	if rejected || floor == opportunistic && optsOut {
		floor = plaintext
	}
	return url, q, floor
}

func pick[T any](random *rand.Rand, from []T) T { return from[random.IntN(len(from))] }

func postgresMode(mode string) protection {
	return map[string]protection{
		"":            opportunistic,
		"prefer":      opportunistic,
		"require":     encrypted,
		"verify-ca":   trustedCA,
		"verify-full": trustedHost,
	}[mode]
}

// libpq takes the last mode. The manual promises the strictest one, which is at least that.
func libpq(q query) protection {
	var modes []protection
	for _, pair := range q {
		if mode, ok := strings.CutPrefix(pair, "sslmode="); ok {
			modes = append(modes, postgresMode(mode))
		} else if pair == "ssl=true" || pair == "requiressl=1" {
			modes = append(modes, encrypted)
		}
	}

	switch ca := q.get("sslrootcert"); {
	case ca == "system":
		return trustedHost
	case len(modes) == 0:
		return opportunistic
	case ca != "" && slices.Max(modes) == encrypted:
		return trustedCA
	}
	return slices.Max(modes)
}

// nodePostgres is modelled without sslmode, which means less in libpq, whose URLs look the same.
func nodePostgres(q query) protection {
	return map[string]protection{"true": trustedHost, "1": trustedHost, "no-verify": encrypted}[q.get("ssl")]
}

func pgjdbc(q query) protection {
	mode := q.get("sslmode")
	if ssl, ok := q.last("ssl"); mode == "" && ok && (ssl == "true" || ssl == "") {
		mode = "verify-full"
	}

	level := postgresMode(mode)
	switch factory := q.get("sslfactory"); {
	case factory == trustingFactory:
		return min(level, encrypted)
	case factory == javaFactory && level > plaintext:
		return max(level, trustedCA)
	}
	return level
}

func prismaOnPostgres(q query) protection {
	switch mode := q.get("sslmode"); {
	case mode == "disable":
		return plaintext
	case q.get("sslaccept") == "strict":
		return trustedHost
	case mode == "require":
		return encrypted
	}
	return opportunistic
}

func prismaOnMySQL(q query) protection {
	switch {
	case slices.Contains(q, "sslaccept=strict"):
		return trustedHost
	case q.has("sslaccept", "sslcert"):
		return encrypted
	}
	return plaintext
}

func native(q query) protection {
	if !q.has("tls") && q.has("ssl-ca") {
		return trustedHost
	}
	return map[string]protection{
		"":            opportunistic,
		"preferred":   opportunistic,
		"required":    encrypted,
		"verify-ca":   trustedCA,
		"verify-full": trustedHost,
	}[q.get("tls")]
}

func mysqlMode(mode string) protection {
	return map[string]protection{
		"":                opportunistic,
		"preferred":       opportunistic,
		"required":        encrypted,
		"verify_ca":       trustedCA,
		"verify_identity": trustedHost,
	}[strings.ToLower(mode)]
}

func connectorJ(q query) protection {
	switch {
	case q.has("sslMode"):
		return mysqlMode(q.get("sslMode"))
	case q.get("useSSL") == "false":
		return plaintext
	case q.get("verifyServerCertificate") == "true":
		return trustedCA
	case q.get("requireSSL") == "true":
		return encrypted
	}
	return opportunistic
}

func mariadbJ(q query) protection {
	switch useSSL := q.get("useSSL") == "true" || q.get("useSsl") == "true"; {
	case useSSL && q.get("trustServerCertificate") == "true":
		return encrypted
	case useSSL:
		return trustedHost
	}

	mode := q.get("sslMode")
	levels := map[string]protection{"trust": encrypted, "verify-ca": trustedCA, "verify-full": trustedHost}
	if level, ok := levels[mode]; ok {
		return level
	}
	if mode == "" || mode == "PREFERRED" {
		return plaintext
	}
	return mysqlMode(mode)
}

func mysql2(q query) protection {
	switch {
	case q.has("ssl_mode"):
		return mysqlMode(q.get("ssl_mode"))
	case q.get("sslverify") == "true":
		return trustedHost
	case q.has("sslca"):
		return trustedCA
	}
	return opportunistic
}

// pyMySQL includes SQLAlchemy, which moves the files and ssl_check_hostname into the argument ssl.
// PyMySQL replaces that argument if it gets one of its own ssl_verify options.
func pyMySQL(q query) protection {
	switch {
	case q.has("ssl_disabled"):
		return plaintext
	case q.has("ssl_verify_cert") && q.has("ssl_verify_identity"):
		return trustedHost
	case q.has("ssl_verify_cert"):
		return trustedCA
	case q.has("ssl_verify_identity"):
		return encrypted
	case q.has("ssl_ca") && q.get("ssl_check_hostname") == "false":
		return trustedCA
	case q.has("ssl_ca"):
		return trustedHost
	case q.has("ssl_cert", "ssl_check_hostname"):
		return encrypted
	}
	return opportunistic
}

func goMySQL(q query) protection {
	return map[string]protection{
		"preferred":   opportunistic,
		"skip-verify": encrypted,
		"true":        trustedHost,
	}[q.get("tls")]
}

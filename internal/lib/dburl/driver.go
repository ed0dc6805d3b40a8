package dburl

import (
	"slices"
	"strings"
)

// driver is the driver that a URL was written for. Drivers give the same parameter different
// meanings, and most of them ignore a parameter that they do not know.
type driver int

const (
	otherDriver driver = iota
	pgjdbc             // Postgres's JDBC driver
	mariadbJDBC        // also for a mariadb:// URL, which may have that driver's parameters
	mysql2             // the driver of Rails
	prisma             // only if its sslcert needs translating
)

// driver infers the driver from the scheme that the URL was written with, and from its parameters.
func (u URL) driver(scheme string) driver {
	switch {
	case u.hasPrismaCA(scheme):
		return prisma
	case u.Kind == Postgres && u.jdbc:
		return pgjdbc
	case u.Kind == MariaDB, u.jdbc && u.isForMariaDBDriver(scheme):
		return mariadbJDBC
	case strings.HasPrefix(scheme, "mysql2"):
		return mysql2
	}
	return otherDriver
}

// isForMariaDBDriver reports whether a jdbc:mysql URL has a word that only MariaDB's driver knows.
func (u URL) isForMariaDBDriver(scheme string) bool {
	failover := strings.TrimPrefix(scheme, "jdbc:mysql:")

	return slices.Contains([]string{"aurora", "sequential", "failover"}, failover) ||
		u.hasAny("permitmysqlscheme", "trustservercertificate")
}

// hasPrismaCA reports whether sslcert names the CA file, as in Prisma, and not a client
// certificate. libpq can find the key of a client certificate outside the URL, so a Postgres URL
// must also have another of Prisma's parameters.
func (u URL) hasPrismaCA(scheme string) bool {
	if !u.Has("sslcert") || u.hasAny("sslkey", "sslca", "sslrootcert") {
		return false
	}

	if scheme == Postgres || scheme == "postgresql" {
		return u.hasAny("sslaccept", "schema", "connectionlimit", "pooltimeout", "sockettimeout", "pgbouncer")
	}
	return scheme == MySQL
}

// withPrismaCA returns the parameters with the CA file under its usual name. It omits the file if
// the URL says not to verify, because the sources verify whenever they have one.
func (u URL) withPrismaCA() []Param {
	params := without(u.Params, "sslcert")
	if u.Get("sslaccept") == "accept_invalid_certs" {
		return params
	}

	return append(params, Param{"sslrootcert", u.Get("sslcert")})
}

// hasAny reports whether the URL has a parameter with one of the folded names.
func (u URL) hasAny(names ...string) bool {
	return slices.ContainsFunc(u.Params, func(p Param) bool { return slices.Contains(names, fold(p.Name)) })
}

// obeysDisabling reports whether the URL's driver obeys a parameter that says to use no TLS.
// Otherwise the driver keeps its default, and uses TLS if the server supports it.
func (t *tlsDemands) obeysDisabling(p Param) bool {
	pair := p.Name + "=" + strings.ToLower(p.Value)

	switch {
	case p == Param{t.dialect.mode, t.dialect.modes[disabled]}:
		return true
	case t.given.Kind == Postgres:
		return pair == "sslmode=disable"
	case t.given.Kind == MySQL && t.given.jdbc: // Connector/J
		return pair == "useSSL=false" || pair == "sslMode=disabled"
	case t.driver == mysql2:
		return pair == "ssl_mode=disabled"
	}
	return true // the others reject an unknown parameter, or use no TLS by default
}

// pgjdbcVerifies reports whether ssl=true means verify-full. Only these exact spellings lower it.
func (t *tlsDemands) pgjdbcVerifies() bool {
	trusts := t.given.Get("sslfactory") == "org.postgresql.ssl.NonValidatingFactory"
	return t.driver == pgjdbc && !trusts && !t.given.Has("sslmode")
}

// mariadbVerifies reports whether useSSL=true means verify-full. Not even sslMode lowers it.
func (t *tlsDemands) mariadbVerifies() bool {
	trusts := slices.Contains([]string{"true", "1"}, t.given.Get("trustServerCertificate"))
	return t.driver == mariadbJDBC && !trusts
}

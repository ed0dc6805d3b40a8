package config

import (
	"cmp"
	"fmt"
	"hash/fnv"
	"log/slog"
	"math"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/source/mysql"
	"github.com/kafkasync/kafkasync/source/postgres"
)

// databaseURL holds the parts of a database URL that validation needs.
type databaseURL struct {
	user, name, hosts string
	hasPassword       bool
	secret            string // the password
	query             url.Values
}

// postgresURLHint is the advice in every error about an invalid Postgres URL. The URL itself is
// never shown, since it may hold a password.
const postgresURLHint = "write postgres://USER@HOST:PORT/DATABASE, with commas between multiple hosts, and put the password in the separate password key"

// parsePostgresURL parses the URL of a Postgres server as libpq does. The second result says what
// is wrong with the URL, or is "".
func parsePostgresURL(s string) (databaseURL, string) {
	db, fault := splitURL(s, "postgres://", "postgresql://")
	if fault != "" {
		return db, fault
	}
	db.user = cmp.Or(db.query.Get("user"), db.user)
	db.name = cmp.Or(db.query.Get("dbname"), db.name)
	db.hosts = cmp.Or(db.query.Get("host"), db.hosts)
	db.secret = cmp.Or(db.query.Get("password"), db.secret)
	db.hasPassword = db.secret != ""
	return db, db.postgresURLProblem()
}

// splitURL splits a URL into its parts. net/url cannot be used, because it rejects several hosts
// with ports. fault describes a syntax error without quoting the URL, or is "".
func splitURL(s string, schemes ...string) (db databaseURL, fault string) {
	rest, ok := "", false
	for _, scheme := range schemes {
		if rest, ok = strings.CutPrefix(s, scheme); ok {
			break
		}
	}
	if !ok {
		switch kind, _, _ := strings.Cut(s, "://"); kind {
		case "postgres", "mysql", "mariadb":
			return db, "is for a different type of database, and must be set under source." + kind
		}
		return db, "does not start with " + strings.Join(schemes, " or ")
	}
	rest, query, _ := strings.Cut(rest, "?")
	var err error
	if db.query, err = url.ParseQuery(query); err != nil {
		return db, "has invalid parameters after the ?"
	}
	authority, path, _ := strings.Cut(rest, "/")
	if user, hosts, ok := strings.Cut(authority, "@"); ok {
		user, password, _ := strings.Cut(user, ":")
		if db.user, err = url.PathUnescape(user); err != nil {
			return db, "has an invalid % escape in the user name"
		}
		if db.secret, err = url.PathUnescape(password); err != nil {
			return db, "has an invalid % escape in the password"
		}
		db.hasPassword, authority = password != "", hosts
	}
	db.hosts = authority
	if db.name, err = url.PathUnescape(path); err != nil {
		return db, "has an invalid % escape in the database name"
	}
	return db, ""
}

// postgresURLProblem returns what is wrong with the URL of a Postgres server, or "".
func (db databaseURL) postgresURLProblem() string {
	switch {
	case strings.ContainsAny(db.hosts+db.name, "@ \t\r\n"):
		return "has an extra @ or a space: if the password contains @, /, ? or a space, move it to the password key"
	case !validPostgresHosts(db.hosts):
		return "has an invalid host or port"
	case db.user == "":
		return "names no user"
	case db.name == "":
		return "names no database"
	case strings.Contains(db.name, "/"):
		return "has a / in the database name"
	case !paramAbsentOrOneOf(db.query, "sslmode", "disable", "allow", "prefer", "require", "verify-ca", "verify-full"):
		return "has an invalid sslmode: expected one of disable, allow, prefer, require, verify-ca, verify-full"
	case !paramAbsentOrOneOf(db.query, "target_session_attrs", "any", "read-write", "read-only", "primary", "standby", "prefer-standby"):
		return "has an invalid target_session_attrs: expected one of any, read-write, read-only, primary, standby, prefer-standby"
	}
	return ""
}

// validPostgresHosts is like validHosts, but also accepts an empty host or a path. Both stand for a
// local socket.
func validPostgresHosts(hosts string) bool {
	return hosts == "" || strings.HasPrefix(hosts, "/") || strings.HasPrefix(hosts, "%2F") || strings.HasPrefix(hosts, "%2f") || validHosts(hosts, "5432")
}

// validHosts reports whether hosts is a comma-separated list of host[:port]. The argument port is
// the default port.
func validHosts(hosts, port string) bool {
	for host := range strings.SplitSeq(hosts, ",") {
		if strings.HasPrefix(host, "[") && strings.HasSuffix(host, "]") {
			continue
		}
		if !strings.Contains(host, ":") {
			host += ":" + port
		}
		if name, ok := hostOfAddress(host); !ok || name == "" || strings.HasSuffix(host, ":0") {
			return false
		}
	}
	return true
}

// paramAbsentOrOneOf reports whether a parameter is missing or has one of the values.
func paramAbsentOrOneOf(query url.Values, key string, values ...string) bool {
	return !query.Has(key) || slices.Contains(values, query.Get(key))
}

// urlHoldsNoSecret reports whether an error message may quote a URL. It returns false for an
// invalid URL, which may hold a password anywhere.
func urlHoldsNoSecret(s string) bool {
	known := allowedMySQLURLParams()
	db, fault := parseMySQLURL(s)
	if fault != "" {
		known = []string{"sslmode", "target_session_attrs", "connect_timeout", "application_name", "host", "port", "user", "dbname"}
		db, fault = parsePostgresURL(s)
	}
	if fault != "" && fault != "names no database" {
		return false
	}
	for key := range db.query {
		if !slices.Contains(known, key) {
			return false
		}
	}
	return !db.hasPassword && strings.Count(s, "@") == 1
}

func (r *reader) readPostgres(f field, pipeline scalarValue) postgres.Config {
	p := r.readMapping(f, "url", "read_url", "password", "slot", "publication", awsRegionKey)
	c := postgres.Config{Slot: "kafkasync_" + pipeline.value, Publication: "kafkasync_" + pipeline.value}
	var db databaseURL
	c.URL, db = p.readDatabaseURL(postgresURLHint, parsePostgresURL)
	c.Password = p.readPassword(db)
	c.AWSRegion = p.readRDSRegion(db, c.Password)
	c.ReadURL, c.ReadPassword = p.readReplicaURL(db, c.Password, c.AWSRegion, postgresURLHint, parsePostgresURL)
	if t, ok := p.readString("slot"); ok {
		c.Slot = t.value
		if !validSlotName(t.value) {
			r.reportProblem(t.at, t.quoted+" is not a valid replication slot name", "use 1 to 63 characters from a-z, 0-9 and _")
		}
	}
	if t, ok := p.readString("publication"); ok {
		c.Publication = t.value
		if len(t.value) > 63 || strings.ContainsAny(t.value, "\x00\r\n") {
			r.reportProblem(t.at, t.quoted+" is not a valid publication name", "use a name of at most 63 bytes, without line breaks")
		}
	}
	return c
}

func (o *yamlMapping) readDatabaseURL(formatHint string, parse func(string) (databaseURL, string)) (string, databaseURL) {
	o.requireKey("url", formatHint)
	t, ok := o.readString("url")
	db, fault := parse(t.value)
	if ok && fault != "" {
		o.r.reportProblem(t.at, "the URL "+fault, formatHint)
	}
	return t.value, db
}

// readPassword reads a source's `password` setting. It reports an error if the URL has a password
// too.
func (o *yamlMapping) readPassword(db databaseURL) string {
	t, ok := o.readString("password")
	if ok && db.hasPassword {
		o.r.reportProblem(t.at, "the password is set both here and in the URL", "remove the password from the URL")
	}
	return t.value
}

const mysqlURLHint = "write mysql://USER@HOST:PORT/?tls=verify-full, with commas between multiple hosts, and put the password " +
	"in the separate password key"

// allowedMySQLURLParams returns the parameters that a URL may have.
func allowedMySQLURLParams() []string { return []string{"tls", "ssl-ca", "ssl-cert", "ssl-key"} }

// parseMySQLURL parses the URL of a MySQL or MariaDB server. The second result says what is wrong
// with the URL, or is "". The URL may hold a password, so that text quotes at most a parameter
// name.
func parseMySQLURL(s string) (databaseURL, string) {
	db, fault := splitURL(s, "mysql://", "mariadb://")
	if fault != "" {
		return db, fault
	}
	given := db.query
	switch {
	case strings.ContainsAny(db.hosts+db.name, "@ \t\r\n"):
		return db, "has an extra @ or a space: if the password contains @, /, ? or a space, move it to the password key"
	case strings.Contains(s, "#"):
		return db, "contains a #: if the # is part of the password, move the password to the password key"
	case db.hosts == "":
		return db, "names no host"
	case !validHosts(db.hosts, "3306"):
		return db, "has an invalid host or port"
	case db.user == "":
		return db, "names no user"
	case db.name != "":
		return db, "must not name a database, because the binlog covers all databases; select a database with a table rule, such as match: shop.*"
	case !paramAbsentOrOneOf(given, "tls", "disabled", "preferred", "required", "verify-ca", "verify-full"):
		return db, "has an invalid tls parameter: expected one of disabled, preferred, required, verify-ca, verify-full"
	case given.Has("ssl-ca") && !strings.HasPrefix(given.Get("tls"), "verify-"):
		return db, "has an ssl-ca parameter, which has an effect only with tls=verify-full or tls=verify-ca"
	case given.Has("ssl-cert") != given.Has("ssl-key"):
		return db, "has only one of ssl-cert and ssl-key, which must be set together"
	case given.Has("ssl-cert") && given.Get("tls") == "disabled":
		return db, "has an ssl-cert parameter, which has no effect with tls=disabled"
	}
	if name := firstUnknownURLParam(s); name != "" {
		return db, "has the unknown parameter " + name + ": the supported parameters are " + strings.Join(allowedMySQLURLParams(), ", ")
	}
	for name, values := range given {
		if !slices.Contains(allowedMySQLURLParams(), name) {
			return db, "has an unknown parameter: the supported parameters are " + strings.Join(allowedMySQLURLParams(), ", ")
		}
		if len(values) != 1 || values[0] == "" {
			return db, "has a parameter that is repeated or has no value"
		}
	}
	return db, ""
}

// parameterName matches text that looks like the name of a URL query parameter.
var parameterName = regexp.MustCompile(`^[a-zA-Z][a-zA-Z_-]*$`)

// firstUnknownURLParam returns the name of the first unsupported parameter of a MySQL URL, for
// an error message. It returns "" if that name could really be part of a password that contains ?
// or &. Later parameters are never named: the first unsupported one may hold a password, and
// whatever follows may be the rest of that password.
func firstUnknownURLParam(mysqlURL string) string {
	authority, query, _ := strings.Cut(mysqlURL, "?")
	if strings.Count(authority, "@") != 1 || strings.Contains(query, "@") {
		return ""
	}
	for one := range strings.SplitSeq(query, "&") {
		name, _, hasValue := strings.Cut(one, "=")
		if slices.Contains(allowedMySQLURLParams(), name) {
			continue
		}
		if hasValue && parameterName.MatchString(name) {
			return name
		}
		break
	}
	return ""
}

// mysqlServerIDRange describes how one pipeline connects to MySQL as a replica. Each kafkasync node
// has its own replication server id; the ids are consecutive, starting at first.
type mysqlServerIDRange struct {
	hosts []string
	first uint32
}

// readMySQL reads the "mysql" or "mariadb" section of a pipeline's source. The section's name is
// stored as c.MySQL.Flavour.
func (r *reader) readMySQL(f field, cluster string, c *Pipeline, taken *usedReplicationIDs) {
	m := r.readMapping(f, "url", "read_url", "password", "server_id", awsRegionKey)
	c.MySQL = mysql.Config{Flavour: f.key.Value, ServerID: derivedServerID(cluster, c.Name)}
	var db databaseURL
	c.MySQL.URL, db = m.readDatabaseURL(mysqlURLHint, parseMySQLURL)
	c.MySQL.Password = m.readPassword(db)
	c.MySQL.AWSRegion = m.readRDSRegion(db, c.MySQL.Password)
	c.MySQL.ReadURL, c.MySQL.ReadPassword = m.readReplicaURL(db, c.MySQL.Password, c.MySQL.AWSRegion, mysqlURLHint, parseMySQLURL)
	m.readServerID(&c.MySQL.ServerID, taken.nodes)
	r.reserveMySQLServerID(f, db, c.MySQL.ServerID, taken)
}

// readServerID reads the MySQL server id of the first node. The other nodes use the following ids.
func (o *yamlMapping) readServerID(id *uint32, nodes int) {
	t, ok := o.readString("server_id")
	if !ok {
		return
	}
	maxID := uint64(math.MaxUint32 - nodes + 1)
	n, err := strconv.ParseUint(t.value, 10, 32)
	if err != nil || n == 0 || n > maxID {
		o.reportInvalidValue("server_id", t,
			fmt.Sprintf("omit server_id, or write a whole number from 1 to %d that no other server or replica uses; "+
				"the nodes use consecutive ids, starting at that number", maxID))
		return
	}
	*id = uint32(n)
}

// reserveMySQLServerID records in taken the replica server ids that a pipeline uses, and reports a
// conflict if an earlier pipeline uses one of them on the same MySQL server. When two replicas
// connect with the same id, the server disconnects the first.
func (r *reader) reserveMySQLServerID(f field, db databaseURL, first uint32, taken *usedReplicationIDs) {
	one := mysqlServerIDRange{first: first}
	for host := range strings.SplitSeq(strings.ToLower(db.hosts), ",") {
		if host != "" {
			one.hosts = append(one.hosts, strings.TrimSuffix(host, ":3306"))
		}
	}
	for _, other := range taken.readers {
		apart := max(one.first, other.first) - min(one.first, other.first)
		same := slices.ContainsFunc(one.hosts, func(h string) bool { return slices.Contains(other.hosts, h) })
		if same && int64(apart) < int64(taken.nodes) {
			r.reportConflict(f.key, "two pipelines read the same server with overlapping server_id values", fmt.Sprintf(
				"omit server_id, or set values that are at least %d apart, because the nodes use consecutive ids, starting at server_id",
				taken.nodes))
		}
	}
	taken.readers = append(taken.readers, one)
}

// derivedServerID returns the default MySQL server id of the first node. All nodes compute the same
// id, and the next 15 ids are left for the other nodes. The id is between 2^30 and 2^31, to avoid
// the small ids that users choose and the ids that some tools derive from an IP address.
func derivedServerID(cluster, pipeline string) uint32 {
	hash := fnv.New32a()
	_, _ = hash.Write([]byte(cluster + "/" + pipeline)) // never fails
	return 1<<30 + hash.Sum32()%(1<<26)*16
}

// String returns the configuration without its secrets. Secrets occur only in nested structs, such
// as c.HTTP and c.Kafka, whose own String methods omit them.
func (c Config) String() string {
	type plain Config
	return fmt.Sprintf("%+v", plain(c))
}

// GoString returns c.String(), so that %#v shows no secrets.
func (c Config) GoString() string { return c.String() }

// LogValue returns c.String(), so that logs show no secrets.
func (c Config) LogValue() slog.Value { return slog.StringValue(c.String()) }

// String returns the settings without the tokens.
func (h HTTP) String() string {
	return fmt.Sprintf("{Listen:%s Token:%s ReadToken:%s TLS:%+v}", h.Listen, human.RedactSecret(h.Token), human.RedactSecret(h.ReadToken), h.TLS)
}

// GoString returns h.String(), so that %#v shows no secrets.
func (h HTTP) GoString() string { return h.String() }

// MarshalText returns h.String(), so that encoders write no secrets.
func (h HTTP) MarshalText() ([]byte, error) { return []byte(h.String()), nil }

// LogValue returns h.String(), so that logs show no secrets.
func (h HTTP) LogValue() slog.Value { return slog.StringValue(h.String()) }

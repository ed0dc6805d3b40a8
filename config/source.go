package config

import (
	"cmp"
	"errors"
	"fmt"
	"hash/fnv"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/dburl"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source/mysql"
	"github.com/kafkasync/kafkasync/source/postgres"
)

// postgresURLHint is the advice in every error about an invalid Postgres URL. The URL itself is
// never shown, since it may hold a password.
const postgresURLHint = "write postgres://USER@HOST:PORT/DATABASE, with commas between multiple hosts, " +
	"and put the password in the separate password key"

// parseSourceURL translates and validates the URL of a source. kind is the source's config key.
func parseSourceURL(s, kind string) (dburl.URL, error) {
	db, err := dburl.Parse(s)
	switch {
	case db.Kind == "" && kind == dburl.Postgres:
		return db, errors.New("does not start with postgres:// or postgresql://")
	case db.Kind == "":
		return db, errors.New("does not start with mysql:// or mariadb://")
	case (db.Kind == dburl.Postgres) != (kind == dburl.Postgres):
		return dburl.URL{}, errors.New("is for a different type of database, and must be set under source." + db.Kind)
	case err != nil:
		return db, err
	}
	return db, db.Validate()
}

// readSourceURL reads and translates the URL under key. ok is false if it is missing or invalid.
func (m *yamlMapping) readSourceURL(key, kind string) (db dburl.URL, ok bool) {
	t, ok := m.readString(key)
	if !ok {
		return db, false
	}

	db, err := parseSourceURL(t.value, kind)
	if err != nil {
		m.r.reportProblem(t.at, "the URL "+err.Error(), cmp.Or(map[string]string{dburl.Postgres: postgresURLHint}[kind], mysqlURLHint))
	}
	return db, err == nil
}

// DefaultDatabase returns the database that the URL of a MySQL or MariaDB source names, or "".
func (p *Pipeline) DefaultDatabase() string {
	db, _ := dburl.Parse(p.MySQL.URL) // an invalid URL has been reported
	return db.Database()
}

// urlHoldsNoSecret reports whether an error message may quote a URL. It returns false for an
// invalid URL, and for one that the translation changes: either may hold a password anywhere.
func urlHoldsNoSecret(s string) bool {
	db, err := dburl.Parse(s)
	if err != nil || strings.TrimSuffix(db.Text(), "/") != strings.TrimSuffix(s, "/") {
		return false
	}
	if err := db.Validate(); err != nil && !errors.Is(err, dburl.ErrNoDatabase) {
		return false
	}

	known := []string{
		"tls", "ssl-ca", "ssl-cert", "ssl-key", "sslmode",
		"target_session_attrs", "connect_timeout", "application_name", "host", "port", "user", "dbname",
	}
	return db.Password() == "" && strings.Count(s, "@") == 1 &&
		slicesx.All(db.Params, func(p dburl.Param) bool { return slices.Contains(known, p.Name) })
}

func (r *reader) readPostgres(f field, pipeline scalarValue) postgres.Config {
	p := r.readMapping(f)
	c := postgres.Config{Slot: "kafkasync_" + pipeline.value, Publication: "kafkasync_" + pipeline.value}

	db, _ := p.readSourceURL("url", dburl.Postgres)
	c.URL = db.Text()
	c.Password = p.readPassword(db)
	c.AWSRegion = p.readRDSRegion(db, c.Password)
	c.ReadURL, c.ReadPassword = p.readReplicaURL(db, c.Password, c.AWSRegion, dburl.Postgres)

	if t, ok := p.readString("slot"); ok {
		c.Slot = t.value
		if !slotNames.MatchString(t.value) {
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

// readPassword reads a source's `password` setting. It reports an error if the URL has a password
// too.
func (m *yamlMapping) readPassword(db dburl.URL) string {
	t, ok := m.readString("password")
	if ok && db.Password() != "" {
		m.r.reportProblem(t.at, "the password is set both here and in the URL", "remove the password from the URL")
	}
	return t.secret
}

const mysqlURLHint = "write mysql://USER@HOST:PORT/?tls=verify-full, with commas between multiple hosts, and put the password " +
	"in the separate password key"

// mysqlServerIDRange describes how one pipeline connects to MySQL as a replica. Each kafkasync node
// has its own replication server id; the ids are consecutive, starting at first.
type mysqlServerIDRange struct {
	hosts []string
	first uint32
}

// readMySQL reads the "mysql" or "mariadb" section of a pipeline's source. The section's name is
// stored as c.MySQL.Flavour.
func (r *reader) readMySQL(f field, cluster string, c *Pipeline, taken *usedReplicationIDs) {
	m := r.readMapping(f)
	c.MySQL = mysql.Config{Flavour: f.key.Value, ServerID: derivedServerID(cluster, c.Name)}

	db, _ := m.readSourceURL("url", dburl.MySQL)
	c.MySQL.URL = db.Text()
	c.MySQL.Password = m.readPassword(db)
	c.MySQL.AWSRegion = m.readRDSRegion(db, c.MySQL.Password)
	c.MySQL.ReadURL, c.MySQL.ReadPassword = m.readReplicaURL(db, c.MySQL.Password, c.MySQL.AWSRegion, dburl.MySQL)

	m.readServerID(&c.MySQL.ServerID, taken.nodes)
	r.reserveMySQLServerID(f, db, c.MySQL.ServerID, taken)
}

// readServerID reads the MySQL server id of the first node. The other nodes use the following ids.
func (m *yamlMapping) readServerID(id *uint32, nodes int) {
	t, ok := m.readString("server_id")
	if !ok {
		return
	}

	maxID := uint64(math.MaxUint32 - nodes + 1)
	n, err := strconv.ParseUint(t.value, 10, 32)
	if err != nil || n == 0 || n > maxID {
		m.reportInvalidValue("server_id", t,
			fmt.Sprintf("omit server_id, or write a whole number from 1 to %d that no other server or replica uses; "+
				"the nodes use consecutive ids, starting at that number", maxID))
		return
	}
	*id = uint32(n)
}

// reserveMySQLServerID records in taken the replica server ids that a pipeline uses, and reports a
// conflict if an earlier pipeline uses one of them on the same MySQL server. When two replicas
// connect with the same id, the server disconnects the first.
func (r *reader) reserveMySQLServerID(f field, db dburl.URL, first uint32, taken *usedReplicationIDs) {
	one := mysqlServerIDRange{first: first}
	for host := range strings.SplitSeq(strings.ToLower(db.Hosts()), ",") {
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

package e2e_test

import (
	"context"
	"fmt"
	"net/url"
	"os"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
)

// sqlSession runs statements, separated by "; ", on one connection, and returns the rows of the
// last. On Postgres they are one transaction. A session serves one goroutine at a time.
type sqlSession func(sql string) ([][]string, error)

var migratedFlavours = []string{"postgres", "mysql", "mariadb"}

// migratedDB is an application's database, which kafkasync reads under an ordinary role.
type migratedDB struct {
	flavour string
	name    string // of the role, and of the pipeline
	schema  string
	url     string // of the role

	adminURL string // of a superuser, on Postgres

	// namelessBinlog is set if the binlog has no column names, which is the servers' default.
	namelessBinlog bool

	// connect opens a session of the application, in UTC and with schema as its default.
	connect func() sqlSession
}

func newMigratedDB(t *testing.T, flavour string, namelessBinlog bool) *migratedDB {
	switch {
	case flavour == "postgres":
		return newMigratedPostgres(t, devtest.Postgres(t))
	case namelessBinlog || devstack.UsesDefaultSettings():
		metadata := map[string]string{"mysql": "MINIMAL", "mariadb": "NO_LOG"}[flavour]
		db := newMigratedMySQL(t, flavour,
			startDedicatedMySQL(t, flavour, map[string]string{"binlog_row_metadata": metadata}))
		db.namelessBinlog = true
		return db
	case flavour == "mysql":
		return newMigratedMySQL(t, flavour, devtest.MySQL(t))
	default:
		return newMigratedMySQL(t, flavour, devtest.MariaDB(t))
	}
}

func newRoleName() string { return fmt.Sprintf("migrated_%d_%d", os.Getpid(), lastID.Add(1)) }

func newMigratedPostgres(t *testing.T, server *devstack.Postgres) *migratedDB {
	db := &migratedDB{
		flavour:  "postgres",
		name:     newRoleName(),
		schema:   "public",
		adminURL: devtest.DatabaseOnPostgres(t, server),
	}
	u, err := url.Parse(db.adminURL)
	must(t, err)

	execute(t, db.adminURL,
		"CREATE ROLE "+db.name+" LOGIN REPLICATION",
		"GRANT CREATE ON DATABASE "+u.Path[1:]+" TO "+db.name,
		"GRANT CREATE ON SCHEMA public TO "+db.name)

	u.User = url.User(db.name)
	db.url = u.String()

	db.connect = func() sqlSession { return connectToPostgres(t, db.url) }
	return db
}

// connectToPostgres returns a session that connects again after a crash of the server.
func connectToPostgres(t *testing.T, url string) sqlSession {
	config, err := pgconn.ParseConfig(url)
	must(t, err)
	config.RuntimeParams["TimeZone"] = "UTC"
	config.RuntimeParams["lock_timeout"] = "1min"

	conn, err := pgconn.ConnectConfig(t.Context(), config)
	must(t, err)
	t.Cleanup(func() { noError(t, conn.Close(context.Background())) })

	return func(sql string) (rows [][]string, _ error) {
		if conn.Ping(context.Background()) != nil {
			again, err := pgconn.ConnectConfig(context.Background(), config)
			if err != nil {
				return nil, err
			}
			conn = again
		}

		results, err := conn.Exec(context.Background(), sql).ReadAll()
		if err != nil {
			return nil, err
		}

		for _, values := range results[len(results)-1].Rows {
			row := make([]string, len(values))
			for i, value := range values {
				row[i] = string(value)
			}
			rows = append(rows, row)
		}
		return rows, nil
	}
}

func newMigratedMySQL(t *testing.T, flavour string, server *devstack.MySQL) *migratedDB {
	db := &migratedDB{flavour: flavour, name: newRoleName(), schema: devtest.DatabaseOnMySQL(t, server)}
	must(t, server.Exec(t.Context(), "", fmt.Sprintf("CREATE USER %s IDENTIFIED BY 'secret'; "+
		"GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO %[1]s; GRANT SELECT ON `%s`.* TO %[1]s",
		db.name, db.schema)))

	u, err := url.Parse(server.URL(db.schema))
	must(t, err)

	u.User = url.UserPassword(db.name, "secret")
	db.url = u.String()

	db.connect = func() sqlSession { return connectToMySQL(t, server, db.schema) }
	return db
}

func connectToMySQL(t *testing.T, server *devstack.MySQL, database string) sqlSession {
	conn, err := server.Connect(t.Context(), database)
	must(t, err)
	t.Cleanup(func() { noError(t, conn.Close()) })

	session := func(sql string) (rows [][]string, _ error) {
		for statement := range strings.SplitSeq(sql, "; ") {
			result, err := conn.Execute(statement)
			if err != nil {
				return nil, err
			}

			rows = nil
			if result.Resultset == nil {
				continue
			}

			for _, values := range result.Values {
				row := make([]string, len(values))
				for i := range values {
					row[i] = string(values[i].AsString())
				}
				rows = append(rows, row)
			}
		}
		return rows, nil
	}

	_, err = session("SET NAMES utf8mb4; SET time_zone = '+00:00', lock_wait_timeout = 60")
	must(t, err)
	return session
}

package e2e_test

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// listedSQL returns the statements that init lists below its headings.
func listedSQL(output string) (all []string) {
	for _, m := range regexp.MustCompile(`(?m)^    ([A-Z].*;)$`).FindAllStringSubmatch(output, -1) {
		all = append(all, m[1])
	}
	return all
}

// unprivileged is a database and a new user without any privilege.
type unprivileged struct {
	url  string // of that user
	exec func(sql string)
}

func unprivilegedOnMySQL(t *testing.T, server *devstack.MySQL) unprivileged {
	t.Helper()
	name := devtest.DatabaseOnMySQL(t, server)
	user := fmt.Sprint("newcomer", os.Getpid(), "_", lastID.Add(1))
	executeMySQL(t, server, "", "CREATE USER "+user)
	return unprivileged{fmt.Sprintf("mysql://%s@%s/%s", user, server.Addr(), name), func(sql string) {
		executeMySQL(t, server, name, sql)
	}}
}

func unprivilegedOnPostgres(t *testing.T) unprivileged {
	t.Helper()
	url := devtest.Database(t)
	role := fmt.Sprint("newcomer", os.Getpid(), "_", lastID.Add(1))
	execute(t, url, "CREATE ROLE "+role+" LOGIN")
	return unprivileged{
		strings.Replace(url, "//postgres@", "//"+role+"@", 1),
		func(sql string) { execute(t, url, sql) },
	}
}

func TestInit_PrintsAllAdministratorSQLOnFirstRun(t *testing.T) {
	tier.Set(t, tier.Delivery)
	t.Parallel()

	const mysqlQuery = "SELECT p.id, p.title, p.token, (SELECT sum(n) FROM parts WHERE page = p.id) AS total " +
		"FROM pages p"
	for name, tt := range map[string]struct {
		open          func(*testing.T) unprivileged
		binary, token string // a binary type, and a value that is not valid text
		more, query   string
		want          []string // in the SQL of the first init
		sameFlags     bool     // in the second init
	}{
		"postgres": {
			open: unprivilegedOnPostgres, binary: "bytea", token: `'\x00ff10'`,
			more: "CREATE SCHEMA hidden; ALTER TABLE parts SET SCHEMA hidden; " +
				"CREATE VIEW shown AS SELECT * FROM hidden.parts; " +
				"INSERT INTO hidden.parts SELECT g, 0, 0 FROM generate_series(2, 2000) g; ANALYZE hidden.parts",
			query: strings.Replace(mysqlQuery, "parts", "shown", 1),
			want: []string{
				`ALTER TABLE "hidden"."parts" REPLICA IDENTITY FULL;`, `ON "hidden"."parts" ("page");`,
				`USAGE ON SCHEMA "hidden"`,
			},
		},
		"mysql": {
			open:      func(t *testing.T) unprivileged { return unprivilegedOnMySQL(t, devtest.MySQL(t)) },
			binary:    "blob",
			token:     "X'00ff10'",
			more:      "DO 0",
			query:     mysqlQuery,
			want:      []string{"REPLICATION CLIENT"},
			sameFlags: true,
		},
		"mariadb": {
			open:   func(t *testing.T) unprivileged { return unprivilegedOnMySQL(t, devtest.MariaDB(t)) },
			binary: "varbinary(20)",
			token:  "X'00ff10'",
			more:   "DO 0",
			query:  mysqlQuery,
			want:   []string{"BINLOG MONITOR"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			db := tt.open(t)
			db.exec(fmt.Sprintf("CREATE TABLE pages (id int PRIMARY KEY, title %s, token %[1]s); "+
				"CREATE TABLE secrets (id int PRIMARY KEY); "+
				"CREATE TABLE parts (id int PRIMARY KEY, page int, n int); "+
				"INSERT INTO pages VALUES (1, 'Teapot', %s); "+
				"INSERT INTO parts VALUES (1, 1, 5); %s", tt.binary, tt.token, tt.more))

			s := newInitSandbox(t, binary(t, raceBuild))
			search := searchIndex{devtest.OpenSearch(t).URL(), strings.ToLower(devtest.Topic(t))}
			if err := os.WriteFile(filepath.Join(s.dir, "pages.sql"), []byte(tt.query), 0o600); err != nil {
				t.Fatal(err)
			}
			first := []string{
				"init", "--store", "opensearch=" + search.url, "--index", search.alias,
				"--table", "pages", "--query", "pages.sql",
				"--database", db.url, "--brokers", "embedded", "--listen", s.http,
			}

			statements := listedSQL(s.mustRun(t, first...))
			all := strings.Join(statements, "\n")
			selects := slices.DeleteFunc(slices.Clone(statements), func(sql string) bool {
				return !strings.HasPrefix(sql, "GRANT SELECT")
			})
			grants := strings.Join(selects, "\n")
			checkContains(t, "the SQL", all, tt.want...)
			if strings.Count(grants, "pages") != 1 || strings.Count(grants, "parts") != 1 ||
				regexp.MustCompile(`secrets|\*|ALL`).MatchString(grants) {
				t.Errorf("got\n%s\nwant SELECT granted once on each table of the query, and on no other", grants)
			}

			for _, sql := range statements {
				db.exec(sql)
			}

			edited := s.text(t) + "# an edit\n"
			s.write(t, edited)
			second := []string{"init"}
			if tt.sameFlags {
				second = first
			}
			output := s.mustRun(t, second...)
			problem := missingText("the second init", output, "pages.json: the index mapping",
				"S20", "contain text: title\n")
			if problem != "" || listedSQL(output) != nil {
				t.Errorf("got\n%s\nwant the mapping, a warning of the title, and no more SQL", output)
			}
			if got, want := s.text(t), strings.Replace(edited, "# settings: ", "settings: "+s.dir+"/", 1); got != want {
				t.Errorf("got the config file\n%s\nwant\n%s", got, want)
			}
			if output := s.mustRun(t, first...); !strings.Contains(output, "already has the store pages") {
				t.Errorf("got\n%s\nwant the third init to change nothing", output)
			}

			n := s.start(t)
			awaitIndexed := func(want string) {
				eventually(t, 2*time.Minute, func() string {
					docs, err := search.all(t.Context())
					return missingText("the index", fmt.Sprint(docs, err), want)
				})
			}

			awaitIndexed("total:5")
			db.exec("DELETE FROM " + regexp.MustCompile(`shown|parts`).FindString(tt.query) + " WHERE id = 1")
			awaitIndexed("total:<nil>")

			status := s.mustRun(t, "status")
			if strings.Contains(status, "reconciles all") || strings.Contains(n.Log(), "elect") {
				t.Errorf("got\n%s\nand the log\n%s\nwant all tables traced, and no word of an election",
					status, n.Log())
			}
		})
	}
}

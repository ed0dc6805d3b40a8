package e2e_test

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// The tables of applicationSchema: all of them, and those that can be published.
const (
	applicationTables = 150
	publishableTables = 130
)

// twoScreens is how many lines check may print in a terminal.
const twoScreens = 100

// applicationSchema returns the schema of an application that its user cannot change. Each table
// has a row.
func applicationSchema() string {
	const user = "user_id char(36) NOT NULL, FOREIGN KEY (user_id) REFERENCES users (id)"

	statements := []string{"CREATE TABLE users (id char(36) PRIMARY KEY); INSERT INTO users VALUES ('u')"}
	add := func(n int, name, columns string) {
		for i := range n {
			statements = append(statements, fmt.Sprintf("CREATE TABLE %s_%d (%s); INSERT INTO %[1]s_%[2]d VALUES ('1', 'u')", name, i, columns))
		}
	}

	add(29, "numbered", "id int PRIMARY KEY, "+user)
	add(40, "named", "id varchar(40) PRIMARY KEY, "+user+" ON DELETE CASCADE")
	add(30, "joined", "id char(36), "+user+" ON DELETE CASCADE, PRIMARY KEY (user_id, id)")
	add(30, "indexed", "id varchar(40) NOT NULL, "+user+", UNIQUE (user_id, id)")
	add(10, "nullable", "id int UNIQUE, "+user)
	add(9, "keyless", "id int, "+user)
	add(1, "sessions", "token varchar(40) NOT NULL UNIQUE, "+user) // a credential, once it is the key
	return strings.Join(statements, "; ")
}

// pasted holds the fixes of tables that a user copies from the output of a command.
type pasted struct{ statements, rules []string }

func copyFrom(output string) pasted {
	find := func(pattern string) (all []string) {
		for _, m := range regexp.MustCompile(pattern).FindAllStringSubmatch(output, -1) {
			all = append(all, m[1])
		}
		return all
	}
	return pasted{find(`(?m)^ +(?:to fix: )?((?:ALTER TABLE|BEGIN;|CREATE) .*;)(?: -- .*)?$`), find(`(?m)^ +(- \{match: .*\})$`)}
}

// inTerminal returns the output of check without the passed checks, which a terminal only counts.
func inTerminal(output string) []string {
	passed := regexp.MustCompile(`^[A-Z]\d\d +ok `)
	return slices.DeleteFunc(strings.Split(output, "\n"), passed.MatchString)
}

// application is a database with applicationSchema, and a node for it.
type application struct {
	*sandbox

	db unprivileged
}

// newApplication runs init, and returns what it has printed.
func newApplication(t *testing.T, db unprivileged) (application, string) {
	t.Helper()
	db.exec(applicationSchema())
	a := application{newInitSandbox(t, binary(t, raceBuild)), db}

	output := a.mustRun(t, "init", "--database", db.url, "--brokers", devtest.Kafka(t).Brokers(), "--listen", a.http,
		"--pipeline", fmt.Sprint("app", os.Getpid(), "_", lastID.Add(1)))

	// One topic spares the shared broker 130 of them.
	wildcard := regexp.MustCompile(`(?m)^      - match: .*\*.*$`)
	a.write(t, wildcard.ReplaceAllString(a.text(t), "$0\n        topic: "+devtest.Topic(t)))
	a.useOwnName(t)
	return a, output
}

func (a application) paste(t *testing.T, p pasted) {
	t.Helper()
	for _, sql := range p.statements {
		if regexp.MustCompile(`ADD (PRIMARY|COLUMN|UNIQUE)|CREATE (UNIQUE )?INDEX|MODIFY`).MatchString(sql) {
			t.Errorf("got %s, want no change of a key, a column or an index", sql)
		}
		a.db.exec(sql)
	}

	rules := strings.Join(slices.Concat([]string{""}, p.rules), "\n      ")
	a.write(t, regexp.MustCompile(`(?m)^    tables:.*$`).ReplaceAllString(a.text(t), "$0"+rules))
}

// removeSkipRules turns init's file into one that a user has written.
func (a application) removeSkipRules(t *testing.T) {
	t.Helper()
	a.write(t, regexp.MustCompile(`(?m)^ +- \{match: .*, skip: true\}\n`).ReplaceAllString(a.text(t), ""))
}

// check returns the output of check, which must fit on two screens.
func (a application) check(t *testing.T, wantCode int) string {
	t.Helper()
	output, errs, code := a.command(t, "check")
	shown := inTerminal(output)

	t.Logf("check prints %d lines:\n%s", len(shown), strings.Join(shown, "\n"))
	if code != wantCode || len(shown) > twoScreens {
		t.Fatalf("got the exit status %d and %d lines, want %d and at most %d\n%s", code, len(shown), wantCode, twoScreens, errs)
	}
	return output
}

// awaitStatus returns the first output of status that has a text.
func (a application) awaitStatus(t *testing.T, text string) (output string) {
	t.Helper()
	eventually(t, 3*time.Minute, func() string {
		output, _, _ = a.command(t, "status")
		return missingText("the status", output, text)
	})
	return output
}

func (a application) awaitWell(t *testing.T, tables int) {
	t.Helper()
	a.awaitStatus(t, "All is well")

	status, err := a.fullStatus(t.Context())
	must(t, err)
	if got := status.Pipelines[0].Tables; len(got) != tables {
		t.Errorf("got the %d tables %v, want %d", len(got), got, tables)
	}
}

// applicationDatabases returns databases whose users have the privileges that the manual lists.
func applicationDatabases() map[string]func(*testing.T) unprivileged {
	onMySQL := func(db unprivileged) unprivileged {
		user, _, _ := strings.Cut(strings.TrimPrefix(db.url, "mysql://"), "@")
		db.exec("GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO " + user + "; GRANT SELECT ON * TO " + user)
		return db
	}

	return map[string]func(*testing.T) unprivileged{
		"postgres": func(t *testing.T) unprivileged { // the role owns no table
			db := unprivilegedOnPostgres(t)
			role, _, _ := strings.Cut(strings.TrimPrefix(db.url, "postgres://"), "@")
			db.exec("ALTER ROLE " + role + " REPLICATION; GRANT pg_read_all_data TO " + role)
			return db
		},
		"mysql":   func(t *testing.T) unprivileged { return onMySQL(unprivilegedOnMySQL(t, devtest.MySQL(t))) },
		"mariadb": func(t *testing.T) unprivileged { return onMySQL(unprivilegedOnMySQL(t, devtest.MariaDB(t))) },
	}
}

func TestApplication_OnePasteFromInitSuffices(t *testing.T) {
	tier.Set(t, tier.Delivery)
	t.Parallel()

	for name, open := range applicationDatabases() {
		t.Run(name, func(t *testing.T) {
			a, output := newApplication(t, open(t))
			if got := strings.Count(a.text(t), "skip: true}"); got != applicationTables-publishableTables {
				t.Errorf("got %d skip rules, want %d:\n%s", got, applicationTables-publishableTables, a.text(t))
			}

			a.paste(t, copyFrom(output))
			a.check(t, 0)
			a.start(t)
			a.awaitWell(t, publishableTables)
		})
	}
}

func TestApplication_OnePasteFromCheckOrStatusSuffices(t *testing.T) {
	tier.Set(t, tier.Delivery)
	t.Parallel()

	for name, open := range applicationDatabases() {
		t.Run(name, func(t *testing.T) {
			a, _ := newApplication(t, open(t))
			a.db.exec("DROP TABLE sessions_0") // only check looks for credentials
			a.removeSkipRules(t)

			// The pipeline needs its publication to start at all.
			ofCheck := copyFrom(a.check(t, 1))
			isOfTable := func(sql string) bool { return strings.Contains(sql, "REPLICA IDENTITY") }
			a.paste(t, pasted{statements: slices.DeleteFunc(slices.Clone(ofCheck.statements), isOfTable)})
			ofCheck.statements = slicesx.Filter(ofCheck.statements, isOfTable)

			n := a.start(t)
			var ofStatus pasted
			eventually(t, 3*time.Minute, func() string {
				output := a.awaitStatus(t, "not fully published")
				if ofStatus = copyFrom(output); !slices.Equal(ofStatus.rules, ofCheck.rules) || !slices.Equal(ofStatus.statements, ofCheck.statements) {
					return fmt.Sprintf("got the status\n%s\nwant the fixes of check: %q", output, ofCheck)
				}
				return ""
			})

			n.terminate(t)
			a.paste(t, ofStatus)
			a.start(t)
			a.awaitWell(t, publishableTables)
			a.check(t, 0)
		})
	}
}

package query_test

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/devstack"
	"github.com/kafkasync/kafkasync/internal/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/route"
	"github.com/kafkasync/kafkasync/internal/store/query"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql"
	"github.com/kafkasync/kafkasync/source/postgres"
)

func TestMain(m *testing.M) { devtest.Main(m) }

// shop is a database that is examined by a user who may only read it. In all texts of the tests, its schema is "shop" and names have no quotes.
type shop struct {
	kind, url, schema string
	exec              func(sql string) error // as the owner
}

// onAll runs a test on each database.
func onAll(t *testing.T, test func(t *testing.T, s *shop)) {
	t.Run("postgres", func(t *testing.T) { test(t, onPostgres(t)) })
	t.Run("mysql", func(t *testing.T) { test(t, onMySQL(t, devtest.MySQL(t), "SELECT, SHOW VIEW")) })
	t.Run("mariadb", func(t *testing.T) { test(t, onMySQL(t, devtest.MariaDB(t), "SELECT, SHOW VIEW")) })
}

func onPostgres(t *testing.T) *shop {
	t.Helper()
	url, ctx := devtest.Database(t), context.WithoutCancel(t.Context())
	conn, err := pgx.Connect(ctx, url)
	if err != nil {
		t.Fatal(err)
	}
	name := conn.Config().Database
	s := &shop{kind: "postgres", url: strings.Replace(url, "postgres@", name+"@", 1), schema: "public", exec: func(sql string) error {
		_, err := conn.Exec(ctx, sql)
		return err
	}}
	s.run(t, "CREATE ROLE "+name+" LOGIN", "ALTER ROLE "+name+" SET default_transaction_read_only = on", "REVOKE TEMP ON DATABASE "+name+" FROM PUBLIC",
		"ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO "+name)
	t.Cleanup(func() {
		s.run(t, "DROP OWNED BY "+name, "DROP ROLE "+name)
		_ = conn.Close(ctx)
	})
	return s
}

func onMySQL(t *testing.T, server *devstack.MySQL, privileges string) *shop {
	t.Helper()
	name := devtest.DatabaseOnMySQL(t, server)
	conn, err := server.Connect(t.Context(), name)
	if err != nil {
		t.Fatal(err)
	}
	user := "u" + name[max(0, len(name)-20):]
	s := &shop{kind: server.Flavour(), url: "mysql://" + user + "@" + server.Addr() + "/", schema: name, exec: func(sql string) error {
		_, err := conn.Execute(sql)
		return err
	}}
	s.run(t, "CREATE USER "+user, "GRANT "+privileges+" ON "+name+".* TO "+user, "GRANT REPLICATION CLIENT ON *.* TO "+user)
	t.Cleanup(func() {
		s.run(t, "DROP USER "+user)
		conn.Close()
	})
	return s
}

func (s *shop) run(t *testing.T, statements ...string) {
	t.Helper()
	for _, sql := range statements {
		if err := s.exec(sql); err != nil {
			t.Fatalf("%s: %v", sql, err)
		}
	}
}

// plain returns a text as the tests write it.
func (s *shop) plain(text string) string {
	return strings.NewReplacer(s.schema, "shop", `"`, "", "`", "", "'", "").Replace(text)
}

// open reads a file with these rules, as the program does.
func (s *shop) open(t *testing.T, rules string) (source.Examiner, *route.Router) {
	t.Helper()
	file := fmt.Sprintf("data_dir: data\nkafka: {brokers: [\"127.0.0.1:9092\"]}\npipelines:\n- name: shop\n  source: {%s: {url: %q}}\n  tables:\n  %s\n",
		s.kind, s.url, strings.ReplaceAll(strings.ReplaceAll(rules, "shop.", s.schema+"."), "\n", "\n  "))
	cfg, err := config.Parse("kafkasync.yaml", []byte(file), func(string) (string, bool) { return "", false })
	if err != nil {
		t.Fatalf("%v in\n%s", err, file)
	}
	p, log := cfg.Pipelines[0], slog.New(slog.DiscardHandler)
	router, err := route.New(p.Name, p.Rules, p.Encoding)
	if err != nil {
		t.Fatal(err)
	}
	var db source.Examiner
	if s.kind == "postgres" {
		db, err = postgres.New(p.Postgres, postgres.Options{Pipeline: p.Name, Application: "test", Selector: router, Logger: log})
	} else {
		db, err = mysql.New(p.MySQL, mysql.Options{Pipeline: p.Name, Application: "test", Selector: router, Logger: log})
	}
	if err != nil {
		t.Fatal(err)
	}
	return db, router
}

// problems returns the findings with these ids that are not ok.
func (s *shop) problems(t *testing.T, rules, sql string, ids ...string) []kafkasync.Finding {
	t.Helper()
	db, router := s.open(t, rules)
	found, err := query.Examine(t.Context(), db, router, source.Query{Table: s.schema + ".products", SQL: sql})
	if err != nil {
		t.Fatal(err)
	}
	return slices.DeleteFunc(found, func(f kafkasync.Finding) bool {
		return f.Severity == kafkasync.SeverityOK || !slices.Contains(ids, f.ID)
	})
}

// want compares findings with one text for each, which its What, Why and Fix have to contain.
func (s *shop) want(t *testing.T, found []kafkasync.Finding, want ...string) {
	t.Helper()
	var got []string
	for _, f := range found {
		got = append(got, s.plain(f.What+"; "+f.Why+"; "+f.Fix))
	}
	if !slices.EqualFunc(got, want, strings.Contains) {
		t.Errorf("got\n\t%s\nwant\n\t%s", strings.Join(got, "\n\t"), strings.Join(want, "\n\t"))
	}
}

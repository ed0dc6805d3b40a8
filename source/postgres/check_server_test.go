package postgres_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source/postgres"
)

const (
	fails = kafkasync.SeverityError
	warns = kafkasync.SeverityWarning
)

func TestCheck_SuggestedFixesResolveServerProblems(t *testing.T) {
	tier.Set(t, tier.Postgres)
	t.Parallel()
	s := startServer(t, nil)
	p := newCheckFixture(t, s.url("postgres"))
	p.requireNoProblems(t)

	hold := func(*testing.T) func() { return func() {} }
	for _, c := range []struct {
		name     string
		cause    string
		restart  bool // cause and fix take effect only after a restart
		hold     func(*testing.T) func()
		severity kafkasync.Severity
		id, what string
	}{
		{"no limit to the log", "ALTER SYSTEM SET max_slot_wal_keep_size = -1;", false, hold, warns, "P20", "no limit"},
		{
			"a low limit to the log", "ALTER SYSTEM SET max_slot_wal_keep_size = '100MB';",
			false, hold, warns, "P20", "only 100 MB",
		},
		{"wal_level", "ALTER SYSTEM SET wal_level = 'replica';", true, hold, fails, "P02", "wal_level is replica"},
		{
			"a server that takes no writes", "ALTER SYSTEM SET default_transaction_read_only = on;",
			false, hold, fails, "P06", "is read-only",
		},
		{
			"no free slot",
			"SELECT pg_create_logical_replication_slot('other', 'pgoutput'); ALTER SYSTEM SET max_replication_slots = 1;",
			true, hold, fails, "P03", "all 1 replication slots",
		},
		{
			"no free walsender", "ALTER SYSTEM SET max_wal_senders = 1;", true,
			func(t *testing.T) func() { return connectAsReplica(t, s.url("postgres"), "true") },
			fails, "P03", "all 1 walsenders",
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			apply := func(statement string) {
				p.runSQL(t, statement+"\nSELECT pg_reload_conf();")
				if c.restart {
					s.restart(t)
				}
			}

			apply(c.cause)
			release := c.hold(t)
			fix := p.requireProblem(t, c.severity, c.id, c.what).Fix
			release()

			// psql -c runs its argument in one transaction.
			for line := range strings.Lines(fix) {
				out, err := exec.CommandContext(t.Context(), p.psql, "-X", "-c", line, p.adminURL).CombinedOutput()
				if err != nil {
					t.Errorf("psql -c %q: got %v: %s, want each line of a fix to run", line, err, out)
				}
			}

			apply(fix)
			eventually(t, func() bool { return len(p.problems(t)) == 0 })
		})
	}
}

// connectAsReplica opens a replication connection of the given kind, and returns a function that
// closes it.
func connectAsReplica(t *testing.T, url, kind string) func() {
	t.Helper()
	cfg, err := pgconn.ParseConfig(url)
	if err != nil {
		t.Fatal(err)
	}

	cfg.RuntimeParams["replication"] = kind
	cfg.RuntimeParams["application_name"] = "another"
	conn, err := pgconn.ConnectConfig(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	return func() { _ = conn.Close(context.WithoutCancel(t.Context())) }
}

// eventually waits until done returns true.
func eventually(t *testing.T, done func() bool) {
	t.Helper()
	devtest.Until(t, 2*time.Minute, "a condition", done)
}

func TestCheck_SuggestedFixesResolveLoginErrors(t *testing.T) {
	tier.Set(t, tier.Postgres)
	t.Parallel()
	s := startServer(t, nil)
	p := newCheckFixture(t, s.url("postgres"))
	p.runSQL(t, "ALTER ROLE "+p.role+" PASSWORD 'correct horse';")

	hba := query(t, p.adminURL, "SHOW hba_file")
	rewrite := func(lines string) {
		t.Helper()
		if err := os.WriteFile(hba, []byte(lines), 0o600); err != nil {
			t.Fatal(err)
		}
		p.runSQL(t, "SELECT pg_reload_conf();")
	}

	const admins = "host all postgres 127.0.0.1/32 trust\n"
	p.cfg.Password = "correct horse"
	rewrite(admins)
	eventually(t, func() bool { return len(p.problems(t)) > 0 })
	all := p.check(t)
	if len(all) != 1 {
		t.Errorf("got %+v, want the one finding that there is no connection", all)
	}

	_, line, found := strings.Cut(p.requireProblem(t, fails, "P04", "pg_hba.conf").Fix, "and reload Postgres: ")
	if !found {
		t.Fatalf("got %+v, want the line to add", all)
	}
	rewrite(line + "\n" + admins)
	eventually(t, func() bool { return len(p.problems(t)) == 0 })

	p.cfg.Password = "wrong staple"
	f := p.requireProblem(t, fails, "P04", "rejects the password")
	if strings.Contains(fmt.Sprint(f), "staple") {
		t.Errorf("got %+v, want no password in it", f)
	}

	p.cfg.Password = "correct horse"
	p.requireNoProblems(t)

	p.cfg.Password = "wrong staple"
	p.runSQL(t, "ALTER ROLE "+p.role+" PASSWORD 'wrong staple';")
	p.requireNoProblems(t)
}

func TestCheck_ReportsNothingElseIfServerIsDown(t *testing.T) {
	tier.Set(t, tier.Postgres)
	t.Parallel()
	s := startServer(t, nil)
	p := newCheckFixture(t, s.url("postgres"))

	s.stop(t)
	f := p.requireProblem(t, fails, "P04", "nothing is listening")
	if all := p.check(t); len(all) != 1 || !strings.Contains(f.Fix, "start Postgres") {
		t.Errorf("got %+v, want the one finding to start Postgres", all)
	}

	s.start(t)
	p.requireNoProblems(t)
}

func TestCheck_RejectsStandbyAndFindsPrimary(t *testing.T) {
	tier.Set(t, tier.Postgres)
	t.Parallel()
	primary := startServer(t, nil)
	standby := startServer(t, nil)
	p := newCheckFixture(t, primary.url("postgres"))
	standby.becomeStandby(t)

	alone := p.cfg.URL
	cfg, err := pgx.ParseConfig(standby.url("postgres"))
	if err != nil {
		t.Fatal(err)
	}

	p.cfg.URL = fmt.Sprintf("postgres://postgres@%s:%d/postgres", cfg.Host, cfg.Port)
	if fix := p.requireProblem(t, fails, "P06", "standby").Fix; !strings.Contains(fix, "target_session_attrs=read-write") {
		t.Errorf("got the fix %q, want target_session_attrs", fix)
	}

	at := strings.Index(alone, "@") + 1
	p.cfg.URL = fmt.Sprintf("%s%s:%d,%s?target_session_attrs=read-write", alone[:at], cfg.Host, cfg.Port, alone[at:])
	all := p.problems(t)
	if len(all) > 0 && strings.HasPrefix(all[0].What, "synchronized_standby_slots is empty") { // since Postgres 17
		all = all[1:]
	}
	if len(all) != 1 || !strings.HasPrefix(all[0].ID, "P2") || !strings.Contains(all[0].What, fmt.Sprint(cfg.Port)) {
		t.Errorf("got %+v, want only a finding that the standby is not ready for a failover", all)
	}

	p.cfg.URL = fmt.Sprintf("postgres://postgres@%s:%d/postgres?target_session_attrs=read-write", cfg.Host, cfg.Port)
	p.requireProblem(t, fails, "P04", "no server in the URL accepts writes")
}

func TestCheck_WarnsOfSQLASCII(t *testing.T) {
	tier.Set(t, tier.Postgres)
	t.Parallel()
	s := startServer(t, nil)
	p := newCheckFixture(t, s.url("postgres"))
	p.runSQL(t, "CREATE DATABASE raw ENCODING 'SQL_ASCII' TEMPLATE template0 LC_COLLATE 'C' LC_CTYPE 'C';")

	raw := newCheckFixture(t, s.url("raw"))
	raw.runSQL(t, raw.requireProblem(t, warns, "P28", "SQL_ASCII").Fix)
	newCheckFixture(t, s.url("raw_utf8")).requireNoProblems(t)
}

func TestCheck_DetectsPooler(t *testing.T) {
	tier.Set(t, tier.Postgres)
	p := newCheckFixture(t, sharedDatabase(t))
	devtest.InstallComponents(t, devstack.ComponentPgBouncer)

	// Settings that administrators let PgBouncer ignore, so that ordinary programs can connect.
	const passes = "statement_timeout,lock_timeout,idle_in_transaction_session_timeout,extra_float_digits,bytea_output,IntervalStyle"
	direct := p.cfg.URL
	for name, cfg := range map[string]devstack.PgBouncerConfig{
		"default settings":      {},
		"lenient, by session":   {Settings: map[string]string{"ignore_startup_parameters": passes}},
		"lenient, by statement": {Mode: "statement", Settings: map[string]string{"ignore_startup_parameters": passes}},
	} {
		t.Run(name, func(t *testing.T) {
			bouncer, err := devstack.StartPgBouncer(t.Context(), devtest.Postgres(t), cfg)
			if err != nil {
				t.Fatal(err)
			}
			defer func() {
				if err := bouncer.Close(); err != nil {
					t.Error(err)
				}
			}()

			p.cfg.URL = fmt.Sprintf("postgres://%s@%s/%s?sslmode=disable", p.role, bouncer.Addr(), p.database)
			fix := p.requireProblem(t, fails, "P05", "connection pooler").Fix
			if all := p.problems(t); len(all) != 1 || !strings.Contains(fix, "the Postgres server itself") {
				t.Errorf("got %+v, want the one finding to connect to the server itself", all)
			}
		})
	}

	p.cfg.URL = direct
	p.requireNoProblems(t)
}

func TestCheck_GivesHintIfRoleIsSuperuser(t *testing.T) {
	tier.Set(t, tier.Integration)
	p := newCheckFixture(t, sharedDatabase(t))

	role := func() kafkasync.Finding {
		t.Helper()
		p.requireNoProblems(t)
		for _, f := range p.check(t) {
			if f.ID == "P29" {
				return f
			}
		}
		t.Fatal("got no finding about the role, want P29")
		return kafkasync.Finding{}
	}

	if f := role(); f.Fix != "" || !strings.Contains(f.What, "not a superuser") {
		t.Errorf("got %+v, want nothing to fix", f)
	}

	p.cfg.URL = strings.Replace(p.cfg.URL, p.role+"@", "postgres@", 1)
	hint := role()
	if !strings.Contains(hint.What, "is a superuser") {
		t.Fatalf("got %+v, want the hint", hint)
	}
	// Grant membership in the tables' owner role.
	p.runSQL(t, hint.Fix+fmt.Sprintf("\nGRANT %s TO kafkasync;", pgx.Identifier{p.role}.Sanitize()))
	t.Cleanup(func() { p.runSQL(t, "DROP OWNED BY kafkasync; DROP ROLE kafkasync;") })

	p.cfg.URL = strings.Replace(p.cfg.URL, "postgres@", "kafkasync@", 1)
	if f := role(); f.Fix != "" {
		t.Errorf("got %+v with the role of the hint, want nothing to fix", f)
	}
}

// A message can be published while its commit still waits for a standby and is not visible yet.
// Our own commits do not wait.
func TestCheck_WarnsOnlyOfWildcardUnderSyncReplication(t *testing.T) {
	tier.Set(t, tier.Postgres)
	t.Parallel()
	s := startServer(t, nil)
	connectTo(t, s.url("postgres"),
		"CREATE TABLE t (id int PRIMARY KEY)", "ALTER SYSTEM SET synchronous_standby_names = 'away'")
	s.restart(t)

	db := connectTo(t, s.url("postgres"), "SET synchronous_commit = local")
	wanted := columns{"public.t": nil}
	p := db.startStream(t, wanted) // creates a publication, whose commit must not wait

	application, err := pgx.Connect(t.Context(), s.url("postgres"))
	if err != nil {
		t.Fatal(err)
	}

	ctx, cancel := context.WithCancel(t.Context())
	committed := make(chan struct{})
	go func() {
		defer close(committed)
		_, _ = application.Exec(ctx, "INSERT INTO t VALUES (1)") // until it is cancelled
	}()
	defer func() {
		cancel()
		<-committed
	}()

	p.wantLines(t, "public.t c id=1")
	var visible bool
	if err := db.conn.QueryRow(t.Context(), "SELECT EXISTS (SELECT FROM t)").Scan(&visible); err != nil || visible {
		t.Errorf("got visible %t, %v, want the row hidden while its commit waits", visible, err)
	}

	check := func() kafkasync.Finding {
		found := postgres.Check(t.Context(), postgres.Config{URL: db.url, Slot: "other", Publication: "other"},
			wanted, postgres.CheckOptions{})
		i := slices.IndexFunc(found, func(f kafkasync.Finding) bool { return f.ID == "P31" })
		if i < 0 {
			t.Fatalf("got %+v, want P31 among them", found)
		}
		return found[i]
	}
	if got := check(); got.Severity != kafkasync.SeverityOK {
		t.Errorf("got %+v, want nothing to fix", got)
	}

	db.run(t, "ALTER SYSTEM SET synchronous_standby_names = '*'", "SELECT pg_reload_conf()")
	eventually(t, func() bool {
		return strings.Contains(check().What, "any replication client") && check().Severity == kafkasync.SeverityWarning
	})
}

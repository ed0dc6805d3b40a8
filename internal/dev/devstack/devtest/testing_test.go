package devtest_test

import (
	"errors"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestMain(m *testing.M) { devtest.Main(m) }

func TestDatabase_IsDroppedAfterTest(t *testing.T) {
	tier.Set(t, tier.Delivery)
	var url string
	t.Run("the test, with a NAME/that needs care", func(t *testing.T) {
		url = devtest.Database(t)
		conn, err := pgx.Connect(t.Context(), url) // stays open, which must not prevent the drop
		if err != nil {
			t.Fatal(err)
		}
		_, err = conn.Exec(t.Context(), "SELECT pg_create_logical_replication_slot('left', 'pgoutput')")
		if err != nil {
			t.Fatal(err)
		}
		if other := devtest.Database(t); other == url {
			t.Errorf("got %s twice, want another database", other)
		}
	})

	_, err := pgx.Connect(t.Context(), url)
	const invalidCatalogName = "3D000"
	var pg *pgconn.PgError
	if !errors.As(err, &pg) || pg.Code != invalidCatalogName {
		t.Errorf("got %v, want an error about the missing database", err)
	}
}

func TestDatabaseOnMySQL_IsDroppedAfterTest(t *testing.T) {
	tier.Set(t, tier.Delivery)
	for flavour, server := range map[string]*devstack.MySQL{"mysql": devtest.MySQL(t), "mariadb": devtest.MariaDB(t)} {
		if got := server.Flavour(); got != flavour {
			t.Errorf("got a %s, want a %s", got, flavour)
		}

		var name string
		t.Run("the test, with a NAME/that needs care", func(t *testing.T) {
			name = devtest.DatabaseOnMySQL(t, server)
			// stays open, which must not prevent the drop
			if _, err := server.Connect(t.Context(), name); err != nil {
				t.Fatal(err)
			}
			if other := devtest.DatabaseOnMySQL(t, server); other == name {
				t.Errorf("got %s twice, want another database", other)
			}
		})

		const unknownDatabase = 1049
		var refused *mysql.MyError
		if _, err := server.Connect(t.Context(), name); !errors.As(err, &refused) || refused.Code != unknownDatabase {
			t.Errorf("%s: got %v, want an error about the missing database", flavour, err)
		}
	}
}

func TestServers_AreSharedBetweenTests(t *testing.T) {
	tier.Set(t, tier.Delivery)
	postgres, kafka, mysql, mariadb := devtest.Postgres(t), devtest.Kafka(t), devtest.MySQL(t), devtest.MariaDB(t)
	t.Run("with another test", func(t *testing.T) {
		if devtest.Postgres(t) != postgres || devtest.Kafka(t) != kafka ||
			devtest.MySQL(t) != mysql || devtest.MariaDB(t) != mariadb {
			t.Error("got two servers, want one")
		}
	})
}

func TestTopic_GeneratesUniqueLegalKafkaTopicNames(t *testing.T) {
	a, b := devtest.Topic(t), devtest.Topic(t)
	if a == b || !regexp.MustCompile(`^[a-zA-Z0-9-]{1,120}$`).MatchString(a) {
		t.Errorf("got %q and %q, want two legal names", a, b)
	}
}

// The test runs itself in a child process, where it blocks forever.
func TestTimeout_ReportsWhichTestHangs(t *testing.T) {
	tier.Set(t, tier.Delivery)
	const child = "DEVTEST_HANGS"
	devtest.Postgres(t)
	if os.Getenv(child) != "" {
		var never chan int
		<-never
	}

	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$", "-test.timeout=5m")
	cmd.Env = append(os.Environ(), child+"=1", "DEVTEST_LIMIT=5s")
	out, err := cmd.CombinedOutput()
	said, _, _ := strings.Cut(string(out), "all goroutines:")

	for _, want := range []string{t.Name() + " still runs after 5s", "[chan receive", "testing_test.go:"} {
		if err == nil || !strings.Contains(said, want) {
			t.Errorf("got %v and\n%s\nwant %q in it", err, said, want)
		}
	}
}

func TestEventually_ReportsProblemBeforeTestTimeout(t *testing.T) {
	tier.Set(t, tier.Delivery)
	const child = "DEVTEST_WAITS"
	devtest.Postgres(t)
	if os.Getenv(child) != "" {
		devtest.Until(t, time.Hour, "what never comes", func() bool { return false })
	}

	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$", "-test.timeout=5m")
	cmd.Env = append(os.Environ(), child+"=1", "DEVTEST_LIMIT=1m")
	out, err := cmd.CombinedOutput()
	if err == nil || !strings.Contains(string(out), "waited in vain: what never comes") {
		t.Errorf("got %v and\n%s\nwant what it has waited for", err, out)
	}
}

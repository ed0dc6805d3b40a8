package consumer_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// assertState checks what a primary says about the transactions of messages.
func assertState(
	t *testing.T, primary func(context.Context, string) (bool, error), want string, messages ...kafkasync.Message,
) {
	t.Helper()
	s, err := consumer.CheckCommits(t.Context(), messages, primary)
	got := "visible"
	if s.Running {
		got = "running"
	} else if s.Unknown {
		got = "unknown"
	}
	if err != nil || got != want {
		t.Errorf("%+v: got %s (%v), want %s", messages, got, err, want)
	}
}

// To queries, a commit that waits for a synchronous standby is an open transaction.
func TestPrimary_TellsStateOfPostgresTransactions(t *testing.T) {
	tier.Set(t, tier.Integration)
	server := devtest.Postgres(t)
	primary := primaryQuery(connect(t, server))
	begin := func() (m kafkasync.Message, commit func()) {
		conn := connect(t, server)
		execute(t, conn, "BEGIN")
		const query = "SELECT pg_current_xact_id()::xid, (pg_current_wal_insert_lsn() - 1)::text"
		if err := conn.QueryRow(t.Context(), query).Scan(&m.Xid, &m.Pos); err != nil {
			t.Fatal(err)
		}
		return m, func() { execute(t, conn, "COMMIT") }
	}

	first, commitFirst := begin()
	second, commitSecond := begin()
	assertState(t, primary, "running", second)

	commitSecond()
	assertState(t, primary, "visible", second)
	assertState(t, primary, "running", first, second)

	futureID := kafkasync.Message{Xid: first.Xid + 1<<30, Pos: first.Pos}
	futureLSN := kafkasync.Message{Xid: second.Xid, Pos: "FFFF/0"}
	assertState(t, primary, "running", futureID, first)

	commitFirst()
	assertState(t, primary, "visible", first, second)
	assertState(t, primary, "unknown", first, futureID)
	assertState(t, primary, "unknown", futureLSN)
}

func TestPrimary_WaitsForSemiSynchronousReplicaOfMySQL(t *testing.T) {
	tier.Set(t, tier.Kafka)
	devtest.InstallComponents(t, devstack.ComponentMySQL)
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}

	// Without a replica, each commit waits until semi-synchronous replication is switched off.
	server, err := devstack.StartMySQL(t.Context(), devstack.MySQLConfig{})
	check(err)
	t.Cleanup(func() { check(server.Close()) })

	value := func(ctx context.Context, query string) (string, error) {
		rows, err := server.Query(ctx, "", query)
		if err != nil {
			return "", err
		}
		return rows[0][0], nil
	}
	primary := func(ctx context.Context, query string) (bool, error) {
		answer, err := value(ctx, query)
		return answer == "1", err
	}

	for _, sql := range []string{
		"CREATE DATABASE shop", "CREATE TABLE shop.products (id int PRIMARY KEY)",
		"SET GLOBAL rpl_semi_sync_source_timeout = 3600000", "SET GLOBAL rpl_semi_sync_source_enabled = ON",
	} {
		check(server.Exec(t.Context(), "", sql))
	}

	var insert sync.WaitGroup
	insert.Go(func() {
		if err := server.Exec(t.Context(), "", "INSERT INTO shop.products VALUES (1)"); err != nil {
			t.Error(err)
		}
	})
	m := kafkasync.Message{Committed: time.Now()}
	eventually(t, "the commit waits", func() bool {
		owned, err := value(t.Context(), "SELECT @@GLOBAL.gtid_owned")
		m.Pos, _, _ = strings.Cut(owned, "#")
		return err == nil && m.Pos != ""
	})

	uuid, _, _ := strings.Cut(m.Pos, ":")
	old, lost := kafkasync.Message{Pos: uuid + ":1"}, kafkasync.Message{Pos: fmt.Sprint(uuid, ":", 1<<30)}
	assertState(t, primary, "running", old, m, lost)
	assertState(t, primary, "visible", old)
	assertState(t, primary, "unknown", old, lost)

	check(server.SetSemiSync(t.Context(), false))
	insert.Wait()
	assertState(t, primary, "visible", old, m)
	assertState(t, primary, "unknown", m, lost)
}

package e2e_test

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/database"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/lib/redial"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

// sourceLink is a node with a store, whose database is written to during every fault.
type sourceLink struct {
	*hostName
	t         *testing.T
	node      *node
	db        *failoverDB
	standby   *standbyServer
	old, next string
	postgres  bool
	topic     string
	cache     *goredis.Client
	exec      func(sql string) // on the primary
	rows      map[int64]string
}

func newSourceLink(t *testing.T, flavour string) link {
	l := &sourceLink{t: t, postgres: flavour == "postgres", topic: devtest.Topic(t), rows: map[int64]string{}}
	if l.postgres {
		l.db = newPostgresFailoverDB(t, devtest.DefaultPostgresVersion())
	} else {
		l.db = newMySQLFailoverDB(t, flavour)
	}

	l.exec = l.db.exec
	l.exec("CREATE TABLE products (id BIGINT PRIMARY KEY, name TEXT)")
	l.exec("CREATE TABLE archive (id BIGINT PRIMARY KEY)")

	address := regexp.MustCompile(`127\.0\.0\.1:\d+`)
	l.old = address.FindString(l.db.pipeline(""))
	l.hostName = newHostName(t, l.old)

	s := l.db.sandbox(t, hurriedBuild, l.topic, "")
	text, err := os.ReadFile(s.file)
	must(t, err)
	var target string
	l.cache, target = startDedicatedCache(t)
	s.write(t, strings.ReplaceAll(string(text), l.old, l.address)+
		fmt.Sprintf("stores:\n- {name: cache, table: %s.products, query: %q, %s}\n", l.db.schema, replicaQuery, target))

	l.node = s.start(t)
	s.awaitFollowing(t)

	l.standby = l.db.standby()
	l.standby.catchUp()
	l.next = address.FindString(l.standby.url)
	return l
}

// writeUntilStored inserts rows for at least the given time, and until the store has the first of
// them. It then requires that the store equals the table.
func (l *sourceLink) writeUntilStored(atLeast time.Duration) {
	first := len(l.rows) + 1
	began := time.Now()
	devtest.Until(l.t, followLimit, "the store gets a new row", func() bool {
		l.rows[int64(len(l.rows)+1)] = "teapot"
		l.exec(fmt.Sprintf("INSERT INTO products VALUES (%d, 'teapot')", len(l.rows)))
		wait.For(l.t.Context(), 200*time.Millisecond)
		return time.Since(began) > atLeast && l.cache.Exists(l.t.Context(), "p:"+strconv.Itoa(first)).Val() == 1
	})

	l.node.sandbox.mustRun(l.t, "store", "wait", "cache", "--timeout", "110s")
	l.requireEqualStore()
}

func (l *sourceLink) requireEqualStore() {
	l.t.Helper()
	if problem := diffTexts(cachedTexts(l.t, l.cache, "p:", len(l.rows)), l.rows); problem != "" {
		l.t.Fatal(problem)
	}
}

func (l *sourceLink) alternate() {
	before := l.node.sandbox.restarts(l.t)
	l.pointAt(l.old, l.next)
	l.writeUntilStored(redial.MaxAge)
	l.backfillNewRow("1")
	if n := l.node.sandbox.restarts(l.t) - before; n > 0 {
		l.t.Errorf("got %d restarts, want none", n)
	}
}

// The address still alternates, so the new stream must also find the primary.
func (l *sourceLink) silence() {
	// The node's own backfills end with its stream, which would hide that their connections hang.
	pages, waiter := l.openBackfillReader(), l.openBackfillReader()
	l.silenceOpenConns()

	var calls sync.WaitGroup
	ctx, cancel := context.WithTimeout(l.t.Context(), followLimit)
	defer cancel()
	defer calls.Wait()

	checkGaveUp := func(err error) {
		if err == nil || ctx.Err() != nil {
			l.t.Errorf("got %v from a backfill's silent connection, want it given up", err)
		}
	}

	calls.Go(func() { checkGaveUp(waiter.AwaitOpenTransactions(ctx)) })
	calls.Go(func() { checkGaveUp(l.readPage(ctx, pages)) })
	l.writeUntilStored(0)
}

func (l *sourceLink) openBackfillReader() source.Reader {
	cfg, err := config.Load(l.node.sandbox.file)
	must(l.t, err)
	router, err := route.New("shop", []route.Rule{{Match: l.db.schema + ".*"}}, route.Encoding{})
	must(l.t, err)
	db, err := database.New(cfg, cfg.Pipelines[0], router, false, slog.New(slog.DiscardHandler))
	must(l.t, err)

	reader, err := db.Read(l.t.Context())
	must(l.t, err)
	l.t.Cleanup(func() { _ = reader.Close() }) // its connection is broken
	must(l.t, l.readPage(l.t.Context(), reader))
	return reader
}

func (l *sourceLink) readPage(ctx context.Context, from source.Reader) error {
	_, err := from.Next(ctx, source.Page{Table: l.db.schema + ".archive", Limit: 1}, new(source.Batch))
	return err
}

// backfillNewRow inserts a row on the current primary, and requires that a backfill finds it.
func (l *sourceLink) backfillNewRow(id string) {
	l.exec("INSERT INTO archive VALUES (" + id + ")")
	l.node.sandbox.awaitStatus(l.t, "no gap", func(s *api.Status) bool { return len(s.Gaps) == 0 })
	l.node.sandbox.mustRun(l.t, "backfill", "start", l.db.name, "--table", l.db.schema+".archive")

	brokers := devtest.Kafka(l.t).Brokers()
	devtest.Until(l.t, followLimit, "the backfill publishes the row", func() (found bool) {
		readTo(l.t, brokers, endOffsets(l.t, brokers, l.topic+"-archive"), func(r *kgo.Record) {
			found = found || string(r.Key) == id && parseRecord(l.t, r).Op == kafkasync.Refreshed
		})
		return found
	})
}

func (l *sourceLink) move() {
	l.standby.catchUp()
	if l.postgres {
		l.exec("ALTER SYSTEM SET default_transaction_read_only = on")
		l.exec("SELECT pg_reload_conf()")
	} else {
		l.exec("SET GLOBAL read_only = ON")
	}

	l.standby.promote()
	l.pointAt(l.next)
	l.exec = l.standby.exec
	l.writeUntilStored(0)

	l.node.sandbox.mustRun(l.t, "store", "verify", "cache")
	l.backfillNewRow("2")
	l.visitOldPrimary()
	l.requireAllPublished()
}

// visitOldPrimary moves the address back for a while, to a server that has since been emptied.
func (l *sourceLink) visitOldPrimary() {
	if l.postgres {
		l.db.exec("BEGIN READ WRITE; DELETE FROM products; COMMIT")
	} else {
		l.db.exec("DELETE FROM products")
	}

	l.pointAt(l.old)
	l.network.resetAll() // saves the wait for three checks of the address
	l.node.awaitState(l.t, "stopped")
	l.requireEqualStore()

	l.pointAt(l.old, l.next)
	l.writeUntilStored(0)
}

func (l *sourceLink) requireAllPublished() {
	// Before Postgres 17, the slot is lost, and a backfill closes the gap.
	gap := l.postgres && strings.Contains(l.node.Log(), "its tables will be resent")
	brokers := devtest.Kafka(l.t).Brokers()
	published := map[string]bool{}
	readTo(l.t, brokers, endOffsets(l.t, brokers, l.topic+"-products"), func(r *kgo.Record) {
		if m := parseRecord(l.t, r); m.Op == kafkasync.Created || gap && m.Op == kafkasync.Refreshed {
			published[string(m.Key)] = true
		}
	})

	for id := range l.rows {
		if !published[strconv.FormatInt(id, 10)] {
			l.t.Fatalf("got no message for row %d of %d, want one (a gap was recorded: %t)", id, len(l.rows), gap)
		}
	}
}

package e2e_test

import (
	"context"
	"errors"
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

// barrierSource is a database as seen by a client that commits and then waits for a consumer.
type barrierSource struct {
	pipeline string // config text
	execute  func(sql string)
	position func() string // returns the end of the WAL or binlog
}

func TestBarrierAt_BlocksUntilConsumerHasHandledGivenLSNOrGTID(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()

	t.Run("postgres", func(t *testing.T) {
		url := devtest.Database(t)
		topic := devtest.Topic(t)
		testBarrierAt(t, topic, barrierSource{
			pipelineText("shop", url, fmt.Sprintf("- {match: public.items, topic: %s, delay: 0}", topic)),
			func(sql string) { execute(t, url, sql) },
			func() string { return query[string](t, url, "SELECT (pg_current_wal_insert_lsn() - 1)::text") },
		})
	})

	onMySQLAndMariaDB(t, func(t *testing.T, server *devstack.MySQL) {
		database := devtest.DatabaseOnMySQL(t, server)
		topic := devtest.Topic(t)
		variable := map[string]string{"mysql": "gtid_executed", "mariadb": "gtid_binlog_pos"}[server.Flavour()]
		testBarrierAt(t, topic, barrierSource{
			mysqlPipeline(server, fmt.Sprintf("- {match: %s.items, topic: %s, delay: 0}", database, topic)),
			func(sql string) { executeMySQL(t, server, database, sql) },
			func() string { return queryMySQL(t, server, "SELECT @@GLOBAL."+variable)[0][0] },
		})
	})
}

func TestAwait_PassesPreparedXATransaction(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()

	server := devtest.MariaDB(t)
	database := devtest.DatabaseOnMySQL(t, server)
	executeMySQL(t, server, database, "CREATE TABLE items (id int PRIMARY KEY)")

	rule := fmt.Sprintf("- {match: %s.items, topic: %s, delay: 0}", database, devtest.Topic(t))
	sandbox := newSandbox(t, raceBuild, kafkaSection(devtest.Kafka(t).Brokers(), partitions), mysqlPipeline(server, rule))
	sandbox.start(t).awaitState(t, "streaming")

	executeMySQL(t, server, database, fmt.Sprintf("XA START '%s'; INSERT INTO items VALUES (1); XA END '%[1]s'; XA PREPARE '%[1]s'", database))
	defer executeMySQL(t, server, database, fmt.Sprintf("XA ROLLBACK '%s'", database))
	executeMySQL(t, server, database, "INSERT INTO items VALUES (2)")

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	from := consumer.Publisher{Nodes: []string{sandbox.http}, Pipeline: "shop"}
	if err := from.Await(ctx, queryMySQL(t, server, "SELECT @@GLOBAL.gtid_binlog_pos")[0][0]); err != nil {
		t.Errorf("got %v, want the position to pass the prepared transaction", err)
	}
}

// onMySQLAndMariaDB runs a test on both servers.
func onMySQLAndMariaDB(t *testing.T, test func(t *testing.T, server *devstack.MySQL)) {
	t.Helper()
	for _, server := range []func(testing.TB) *devstack.MySQL{devtest.MySQL, devtest.MariaDB} {
		m := server(t)
		t.Run(m.Flavour(), func(t *testing.T) { test(t, m) })
	}
}

// testBarrierAt commits a row while the node is down. Barrier, which looks only at Kafka, then
// passes, but BarrierAt must wait.
func testBarrierAt(t *testing.T, topic string, p barrierSource) {
	t.Helper()
	p.execute("CREATE TABLE items (id int PRIMARY KEY)")
	brokers := devtest.Kafka(t).Brokers()
	sandbox := newSandbox(t, raceBuild, kafkaSection(brokers, partitions), p.pipeline)
	n := sandbox.start(t)
	n.awaitState(t, "streaming")

	cfg := consumer.Config{Brokers: []string{brokers}, Topics: []string{topic}, Name: topic}
	from := consumer.Publisher{Nodes: []string{sandbox.http}, Pipeline: "shop"}
	barrierAt := func(pos string, limit time.Duration) error {
		ctx, cancel := context.WithTimeout(t.Context(), limit)
		defer cancel()
		return consumer.BarrierAt(ctx, cfg, from, pos)
	}

	var handled sync.Map // keys
	release := make(chan struct{})
	startConsumer(t, cfg, func(batch []kafkasync.Message) {
		for _, m := range batch {
			if string(m.Key) == "2" {
				<-release
			}
			handled.Store(string(m.Key), true)
		}
	})

	p.execute("INSERT INTO items VALUES (1)")
	err := barrierAt(p.position(), time.Minute)
	if _, ok := handled.Load("1"); err != nil || !ok {
		t.Fatalf("got %v and row 1 handled = %t, want no error and true", err, ok)
	}

	n.kill(t)
	p.execute("INSERT INTO items VALUES (2)")
	pos := p.position()

	if err := consumer.Barrier(t.Context(), cfg); err != nil {
		t.Errorf("Barrier while the node is down: got %v, want no error", err)
	}

	err = barrierAt(pos, time.Second)
	if !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "until everything up to") {
		t.Errorf("BarrierAt while the node is down: got %v, want a timeout", err)
	}

	n = sandbox.start(t)
	n.awaitState(t, "streaming")
	if err := from.Await(t.Context(), pos); err != nil {
		t.Errorf("Await after the restart: got %v, want no error", err)
	}

	// On a busy machine, the second can pass before the barrier has read the offsets.
	eventually(t, time.Minute, func() string {
		err := barrierAt(pos, time.Second)
		if err == nil {
			t.Error("got an open barrier while the handler is busy, want it closed")
		} else if !errors.Is(err, context.DeadlineExceeded) ||
			!strings.Contains(err.Error(), "has not caught up to offset") {
			return fmt.Sprintf("got %v while the handler is busy, want a timeout", err)
		}
		return ""
	})

	close(release)
	err = barrierAt(pos, time.Minute)
	if _, ok := handled.Load("2"); err != nil || !ok {
		t.Errorf("got %v and row 2 handled = %t, want no error and true", err, ok)
	}

	if code := n.terminate(t); code != 0 {
		t.Errorf("got exit status %d after SIGTERM, want 0", code)
	}
}

// startConsumer runs a consumer until the test ends.
func startConsumer(t *testing.T, cfg consumer.Config, handle func([]kafkasync.Message)) *consumer.Consumer {
	t.Helper()
	c, err := consumer.New(cfg)
	if err != nil {
		t.Fatal(err)
	}

	ctx, cancel := context.WithCancel(context.WithoutCancel(t.Context()))
	ended := make(chan error, 1)
	go func() {
		ended <- c.Run(ctx, consumer.HandlerFunc(func(_ context.Context, batch []kafkasync.Message) error {
			handle(batch)
			return nil
		}))
	}()

	t.Cleanup(func() {
		cancel()
		if err := <-ended; !errors.Is(err, context.Canceled) {
			t.Errorf("the consumer ended: %v", err)
		}
	})
	return c
}

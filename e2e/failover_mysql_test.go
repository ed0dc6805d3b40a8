package e2e_test

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/lib/gtid"
)

// mysqlPair is a primary under load and a semi-synchronous replica to promote.
type mysqlPair struct {
	primary, replica *devstack.MySQL
	load             *mysqlLoad
	promoted         atomic.Bool
}

func newMySQLPair(t *testing.T, flavour string) *mysqlPair {
	t.Helper()
	w := &mysqlPair{primary: startDedicatedMySQL(t, flavour, nil)}
	var err error
	if w.replica, err = w.primary.StartReplica(t.Context(), devstack.MySQLConfig{}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { noError(t, w.replica.Close()) })
	if err := w.primary.SetSemiSync(t.Context(), true); err != nil {
		t.Fatal(err)
	}

	executeMySQL(t, w.primary, "", "CREATE DATABASE shop")
	executeMySQL(t, w.primary, "shop", mysqlSchema)
	w.load = newMySQLLoad(w.primary, "shop", devtest.Topic(t), tier.Seed(t))

	after := &mysqlLoad{writerPool: w.load.writerPool, server: w.replica, database: "shop"}
	w.load.open = func(ctx context.Context, writer int) (session, error) {
		if w.promoted.Load() {
			return after.join(ctx, writer)
		}
		return w.load.join(ctx, writer)
	}
	return w
}

// startDedicatedMySQL starts a dedicated server for the test.
func startDedicatedMySQL(t testing.TB, flavour string, settings map[string]string) *devstack.MySQL {
	t.Helper()
	start, component := devstack.StartMySQL, devstack.ComponentMySQL
	if flavour == "mariadb" {
		start, component = devstack.StartMariaDB, devstack.ComponentMariaDB
	}
	devtest.InstallComponents(t, component)
	server, err := start(t.Context(), devstack.MySQLConfig{Settings: settings})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { noError(t, server.Close()) })
	return server
}

func (p *mysqlPair) url() string {
	return strings.Replace(p.primary.URL(""), p.primary.Addr(), p.primary.Addr()+","+p.replica.Addr(), 1)
}

// fail kills the primary, promotes the replica, and redirects the writers.
func (p *mysqlPair) fail(t *testing.T) {
	t.Helper()
	if err := p.primary.Kill(); err != nil {
		t.Fatal(err)
	}
	if err := p.replica.Promote(t.Context()); err != nil {
		t.Fatal(err)
	}
	p.promoted.Store(true)
}

// stallReplica stops the replica's I/O thread. It returns once every writer is waiting for an
// acknowledgment and Kafka has one of the waiting transactions: the server sends its binlog to the
// node before the replica has acknowledged it.
func (p *mysqlPair) stallReplica(t *testing.T, brokers string) {
	t.Helper()
	replica := map[string]string{"mysql": "REPLICA", "mariadb": "SLAVE"}[p.primary.Flavour()]
	executeMySQL(t, p.replica, "", "STOP "+replica+" IO_THREAD")

	size, still := -1, 0
	eventually(t, time.Minute, func() string {
		const enough = 25 // polls without progress
		if now := p.load.ledger.size(); now != size {
			size, still = now, 0
		}
		still++
		if still < enough {
			return "transactions are still being committed"
		}

		problem := "Kafka has nothing that waits for the replica"
		readTo(t, brokers, endOffsets(t, brokers, p.load.topic("ledger")), func(r *kgo.Record) {
			if p.load.ledger.outcomeOf(string(r.Key)) == unknown {
				problem = ""
			}
		})
		return problem
	})
}

// outcomeOf returns the outcome of a transaction, given the key of its ledger row.
func (l *ledger) outcomeOf(row string) outcome {
	l.mu.Lock()
	defer l.mu.Unlock()
	id, err := strconv.ParseInt(row, 10, 64)
	how, known := l.outcome[id]
	if err != nil || !known {
		return rolledBack
	}
	return how
}

// A promoted replica lacks transactions that the old primary sent to the node but never
// acknowledged to a client. The messages of these phantom transactions must not block the pipeline.
func TestMySQLFailover_SemiSyncLosesNothing(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()
	for _, c := range []struct {
		name, flavour string
		starved       bool
	}{
		{"MySQL", "mysql", false},
		{"MySQL, with what no replica has", "mysql", true},
		{"MariaDB, with what no replica has", "mariadb", true},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newMySQLPair(t, c.flavour)
			brokers := devtest.Kafka(t).Brokers()
			rules := fmt.Sprintf("- {match: shop.*, topic: '%s-{table}', delay: 0}", w.load.topics)
			s := newSandbox(t, raceBuild, kafkaSection(brokers, partitions),
				mysqlPipelineAt("shop", c.flavour, w.url(), rules))
			n := s.start(t)
			n.awaitState(t, "streaming")

			w.load.start(t)
			w.load.awaitProgress(t)
			if c.starved {
				w.stallReplica(t, brokers)
			}

			w.fail(t)
			w.load.awaitProgress(t)
			w.load.finish(t)

			awaitDrainedMySQL(t, s, w.replica)
			n.awaitState(t, "streaming")

			phantoms, problems := w.verify(t, brokers, 1+s.restarts(t))
			reportProblems(t, problems)
			if c.starved && phantoms == 0 {
				t.Error("got no message of a transaction that the new primary lacks, " +
					"want some, or the test proves nothing")
			}

			if gaps, stopped := s.gaps(t), linesWith(n.Log(), "level=ERROR"); len(gaps) != 0 || len(stopped) != 0 {
				t.Errorf("got the gaps %v and the errors %q, want none", gaps, stopped)
			}
			if code := n.terminate(t); code != 0 {
				t.Errorf("got exit status %d after SIGTERM, want 0", code)
			}
		})
	}
}

// verify returns the number of published transactions that the new primary lacks, and the
// violations.
func (p *mysqlPair) verify(t *testing.T, brokers string, runs int) (phantoms int, problems []string) {
	t.Helper()
	e := &evidence{ledgerTopic: p.load.topic("ledger"), runs: runs, lsn: p.order(t)}
	e.committed, problems = p.load.ledger.resolve(ledgerIDsAfter(t, p.replica, "shop", 0))

	readTo(t, brokers, endOffsets(t, brokers, p.load.topicNames()...), func(r *kgo.Record) {
		e.messages = append(e.messages, parseRecord(t, r))
	})

	all := len(e.messages)
	lacks := p.lacks(t)
	gone := map[string]bool{}
	e.messages = slices.DeleteFunc(e.messages, func(m message) bool {
		if !lacks(m.Pos) {
			return false
		}
		gone[m.Pos] = true
		if m.Topic == e.ledgerTopic && p.load.ledger.outcomeOf(string(m.Key)) != unknown {
			problems = append(problems,
				fmt.Sprintf("%s: transaction %s was acknowledged, but the new primary lacks its GTID",
					locationOf(&m), m.Key))
		}
		return true
	})

	t.Logf("%d transactions committed and %d not, %d messages in Kafka, "+
		"%d of them of %d transactions that the new primary lacks",
		len(e.committed), p.load.ledger.size()-len(e.committed), all, all-len(e.messages), len(gone))
	return len(gone), append(problems, e.verdict()...)
}

// order returns a function that orders GTIDs across both servers.
func (p *mysqlPair) order(t *testing.T) func(pos string) (uint64, error) {
	t.Helper()
	who := map[string]string{
		"mysql":   "SELECT CONCAT(@@server_uuid, ':')",
		"mariadb": "SELECT CONCAT('0-', @@server_id, '-')",
	}[p.replica.Flavour()]
	prefix := queryMySQL(t, p.replica, who)[0][0]
	return func(pos string) (uint64, error) {
		number, err := gtidNumber(pos)
		if strings.HasPrefix(pos, prefix) {
			number += 1 << 40
		}
		return number, err
	}
}

// lacks returns a function that reports whether a GTID is missing on the new primary.
func (p *mysqlPair) lacks(t *testing.T) func(pos string) bool {
	t.Helper()
	if p.replica.Flavour() == "mysql" {
		executed, err := p.replica.ExecutedGTIDs(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		has, err := gtid.ParseSet(executed)
		if err != nil {
			t.Fatal(err)
		}
		return func(pos string) bool {
			one, err := gtid.ParseSet(pos)
			if err != nil {
				t.Fatal(err)
			}
			return !has.Contains(one)
		}
	}

	has, err := gtid.ParseMariaHistory(queryMySQL(t, p.replica, "SELECT @@global.gtid_binlog_state")[0][0])
	if err != nil {
		t.Fatal(err)
	}
	return func(pos string) bool {
		one, err := gtid.ParseMariaPosition(pos)
		if err != nil {
			t.Fatal(err)
		}
		return len(has.UnknownGTIDs(one)) > 0
	}
}

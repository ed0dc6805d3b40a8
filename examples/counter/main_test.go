package main

import (
	"context"
	_ "embed"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

//go:embed schema.sql
var schema string

const (
	products = 50
	// session is the shortest session timeout that Kafka accepts by default. It must be well above
	// 1 s, librdkafka's minimum interval between two JoinGroup requests: unlike Kafka, kfake evicts
	// a member that waits for its JoinGroup response for longer than its session. The evicted
	// member rejoins, which starts the next rebalance, in which the other member is evicted, and so
	// on.
	session = 6 * time.Second
)

// With COUNTER_BROKER, the test binary is a process of the example.
func TestMain(m *testing.M) {
	if broker := os.Getenv("COUNTER_BROKER"); broker != "" {
		fmt.Fprintln(os.Stderr, run(context.Background(), os.Getenv("STORE"), config(broker)))
		os.Exit(1)
	}
	devtest.Main(m)
}

func config(broker string) consumer.Config {
	return consumer.Config{
		Brokers: []string{broker}, Topics: []string{"products"}, Name: "counter",
		Kafka: map[string]string{
			"session.timeout.ms": strconv.FormatInt(session.Milliseconds(), 10), "heartbeat.interval.ms": "100",
		},
	}
}

// publish writes a change and its delay message for each product in turn, until stop is closed. It
// returns the number of changes by product.
func publish(ctx context.Context, broker string, stop <-chan struct{}) (map[int64]int64, error) {
	client, err := kgo.NewClient(kgo.SeedBrokers(broker), kgo.ProducerLinger(0))
	if err != nil {
		return nil, err
	}
	defer client.Close()

	changes := map[int64]int64{}
	for seq := int64(1); ; seq++ {
		id := seq % products
		var records []*kgo.Record
		for _, delayed := range []time.Duration{0, time.Minute} {
			m := kafkasync.Message{
				Op:        kafkasync.Updated,
				Pipeline:  "shop",
				Table:     "public.products",
				Seq:       seq,
				Committed: time.Now(),
				Delayed:   delayed,
			}
			r := &kgo.Record{Topic: "products", Key: fmt.Append(nil, id), Value: fmt.Appendf(nil, `{"id":%d}`, id)}
			headers, _ := m.AppendHeaders(nil, nil)
			for _, h := range headers {
				r.Headers = append(r.Headers, kgo.RecordHeader(h))
			}
			records = append(records, r)
		}

		if err := client.ProduceSync(ctx, records...).FirstErr(); err != nil {
			return nil, err
		}
		changes[id]++

		select {
		case <-stop:
			return changes, nil
		case <-time.After(5 * time.Millisecond):
		}
	}
}

func TestCounter_CountsOnceAcrossKillsAndRebalances(t *testing.T) {
	tier.Set(t, tier.Examples)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}

	url := devtest.Database(t)
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	db, err := pgx.Connect(ctx, url)
	must(err)
	defer func() { _ = db.Close(ctx) }()
	_, err = db.Exec(ctx, schema)
	must(err)

	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(6, "products"))
	must(err)
	defer cluster.Close()
	broker := cluster.ListenAddrs()[0]

	start := func() *devstack.Process {
		cmd := exec.CommandContext(ctx, os.Args[0])
		cmd.Env = append(os.Environ(), "COUNTER_BROKER="+broker, "STORE="+url)
		p, err := devstack.StartProcess("counter", cmd, filepath.Join(t.TempDir(), "log"))
		must(err)
		t.Cleanup(func() {
			<-p.Ended() // ctx has killed it
			if p.ExitCode() != -1 {
				t.Error("got a process that has exited by itself, want it to run until it is killed")
			}
			if t.Failed() {
				t.Logf("output of a process:\n%s", p.Tail(20))
			}
		})
		return p
	}

	awaitMembers := func(n int) {
		t.Helper()
		if group, err := cluster.WaitGroupStable(ctx, "counter", n); err != nil {
			t.Fatalf("waiting for %d members: %v; the group is %+v", n, err, group)
		}
	}

	// awaitProgress returns once more changes are counted, so that the next fault hits between a
	// transaction and the commit to Kafka.
	awaitProgress := func() {
		t.Helper()
		total := func() (n int64) {
			must(db.QueryRow(ctx, `SELECT coalesce(sum(changes), 0) FROM product_changes`).Scan(&n))
			return n
		}
		for before := total(); total() < before+products; {
			<-time.After(20 * time.Millisecond)
		}
	}

	stop := make(chan struct{})
	published := make(chan error, 1)
	var want map[int64]int64
	go func() {
		var err error
		want, err = publish(ctx, broker, stop)
		published <- err
	}()

	random := tier.Random(t)
	running := []*devstack.Process{start(), start()}
	for round := range 6 {
		awaitMembers(2)
		awaitProgress()

		victim := random.IntN(2)
		// A frozen process loses its partitions, and then continues with its old batch.
		if round%3 == 2 {
			must(running[victim].Signal(syscall.SIGSTOP))
			awaitMembers(1)
			must(running[victim].Signal(syscall.SIGCONT))
			continue
		}
		must(running[victim].SignalAndWait(syscall.SIGKILL))
		awaitMembers(1)
		running[victim] = start()
	}

	close(stop)
	must(<-published)
	must(consumer.Barrier(ctx, config(broker)))

	for id, changes := range want {
		var got int64
		must(db.QueryRow(ctx, `SELECT changes FROM product_changes WHERE product_id = $1`, id).Scan(&got))
		if got != changes {
			t.Errorf("product %d: got %d changes, want %d", id, got, changes)
		}
	}
}

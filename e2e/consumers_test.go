package e2e_test

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// consumersMinutes is the environment variable that sets the duration of a run of
// TestConsumers_CopiesEqualSourceTableDespiteFaults with random faults.
const consumersMinutes = "E2E_CONSUMERS_MINUTES"

// consumerChaos is a table under load, a node that publishes its changes, and consumers that are
// killed, frozen and rebalanced.
type consumerChaos struct {
	t       testing.TB
	rng     *rand.Rand
	url     string // of the primary
	kafka   *devstack.Kafka
	topic   string
	sandbox *sandbox
	node    *node
	delay   time.Duration
	load    *itemLoad
	pools   []*consumerPool
	stats   *consumerStats
	read    offsets          // the offsets checked so far
	last    map[string]int64 // seq of the last instant message of each row, by key
}

// The consumers feed three stores: an index, a cache, and a cache whose consumers ignore delay
// messages. The last one must go stale, or the other two would prove nothing.
const (
	indexPool = iota
	cachePool
	noDelayPool
)

// The test injects a fixed set of faults. `make chaos-consumers` runs it longer, with random
// faults. Half of the time, the consumers are static members with all options.
func TestConsumers_CopiesEqualSourceTableDespiteFaults(t *testing.T) {
	tier.Set(t, tier.Soak)
	t.Run("defaults", func(t *testing.T) { runConsumerChaos(t, false) })
	t.Run("options", func(t *testing.T) { runConsumerChaos(t, true) })
}

func runConsumerChaos(t *testing.T, options bool) {
	minutes := envInt(t, consumersMinutes, 0)
	if minutes == 0 {
		newConsumerChaos(t, devtest.Kafka(t), 12*time.Second, options).runFixedFaults()
		return
	}

	devtest.InstallComponents(t, devstack.ComponentKafka)
	kafka, err := devstack.StartKafka(t.Context(), devstack.KafkaConfig{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { noError(t, kafka.Close()) })
	newConsumerChaos(t, kafka, 20*time.Second, options).runRandom((minutes + 1) / 2)
}

func newConsumerChaos(t testing.TB, kafka *devstack.Kafka, delay time.Duration, options bool) *consumerChaos {
	t.Helper()
	seed := testSeed(t)
	f := &consumerChaos{
		t:     t,
		rng:   rand.New(rand.NewPCG(seed, 1)),
		url:   devtest.Database(t),
		kafka: kafka,
		topic: devtest.Topic(t),
		delay: delay,
		stats: &consumerStats{times: map[string]int{}},
		last:  map[string]int64{},
	}
	f.load = &itemLoad{url: f.url, seed: seed, done: map[string]int{}}

	execute(t, f.url, itemSchema)
	f.sandbox = newSandbox(t, raceBuild, kafkaSection(kafka.Brokers(), 6),
		pipelineText("shop", f.url, fmt.Sprintf("- {match: public.items, topic: %s, delay: %s}", f.topic, delay)))
	f.node = f.sandbox.start(t)
	f.node.awaitState(t, "streaming")

	f.stats.began = time.Now()
	f.insert()

	redis := startRedis(t)
	for i, e := range []consumerSpec{
		{Name: "index", Store: "index", Address: devtest.Database(t)},
		{Name: "cache", Store: "cache", Address: redis},
		{Name: "deaf", Store: "cache", Address: redis, IgnoresDelayed: true},
	} {
		e.Name = f.topic + "-" + e.Name
		e.Brokers = kafka.Brokers()
		e.Topic = f.topic
		e.Primary = f.url
		e.Fresh = delay - delay/5
		e.Options = i != noDelayPool && options
		f.pools = append(f.pools, newConsumerPool(t, e))
		f.pools[i].grow(2)
	}
	return f
}

// startRedis starts a Redis server and returns its address.
func startRedis(t testing.TB) string {
	t.Helper()
	devtest.InstallComponents(t, devstack.ComponentRedis)
	started, err := devstack.StartPrograms(t.Context(), devstack.ProgramsConfig{
		Name: "redis", Names: []string{"redis"}, Ports: 1,
		Lines: func(_ string, ports [][]int) ([][]string, error) {
			line := []string{"redis-server", "--bind", "127.0.0.1", "--port", fmt.Sprint(ports[0][0]), "--save", ""}
			return [][]string{line}, nil
		},
		Ready: func(ctx context.Context, ports []int) bool {
			r := &redisClient{address: net.JoinHostPort("127.0.0.1", fmt.Sprint(ports[0]))}
			answer, err := r.do(ctx, "PING")
			return err == nil && answer == "PONG"
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { noError(t, started.Close()) })
	return started.All[0].Addr()
}

func (f *consumerChaos) insert() {
	f.t.Helper()
	execute(f.t, f.url, fmt.Sprintf(someItems, itemWriters, itemWriters*itemsPerWriter))
}

// awaitConsumed waits until all pools have handled the instant messages of everything committed so
// far.
func (f *consumerChaos) awaitConsumed() {
	f.t.Helper()
	pos := query[string](f.t, f.url, "SELECT (pg_current_wal_insert_lsn() - 1)::text")
	f.barriers(func(ctx context.Context, cfg consumer.Config) error {
		return consumer.BarrierAt(ctx, cfg, consumer.Publisher{Nodes: []string{f.sandbox.http}}, pos)
	})
}

func (f *consumerChaos) barriers(barrier func(context.Context, consumer.Config) error) {
	f.t.Helper()
	for _, c := range f.pools {
		ctx, cancel := context.WithTimeout(f.t.Context(), 2*time.Minute)
		err := barrier(ctx, c.config())
		cancel()
		c.requireAlive()
		if err != nil {
			f.t.Fatal(err)
		}
	}
}

// awaitDelayMessages waits until every delay message has been published and handled.
func (f *consumerChaos) awaitDelayMessages() {
	f.t.Helper()
	ctx, cancel := context.WithTimeout(f.t.Context(), 2*time.Minute)
	defer cancel()

	delayer := consumer.Config{
		Brokers: []string{f.kafka.Brokers()},
		Topics:  []string{f.topic},
		Name:    fmt.Sprintf("%s-delayer-%d", f.sandbox.name, f.delay.Milliseconds()),
	}
	if err := consumer.Barrier(ctx, delayer); err != nil {
		f.t.Fatal(err)
	}
	f.barriers(consumer.Barrier)
}

// diff returns the rows in which a store differs from the primary.
func (f *consumerChaos) diff(c *consumerPool) (problems map[int64]string) {
	f.t.Helper()
	problems = map[int64]string{}
	want := queryPairs(f.t, f.url, itemRows)
	got := c.rows()

	for id, row := range want {
		if got[id] != row {
			problems[id] = fmt.Sprintf("row %d of %s: got %q, want %q", id, c.Name, got[id], row)
		}
	}
	for id, row := range got {
		if _, ok := want[id]; !ok {
			problems[id] = fmt.Sprintf("row %d of %s: got %q, want it to be gone", id, c.Name, row)
		}
	}
	return problems
}

// checkIndexVersions calls awaitConsumed, and fails the test unless each row of the index has at
// least the version of its last instant message. A delay message hides a skipped message, so an
// early call finds more.
func (f *consumerChaos) checkIndexVersions() {
	f.t.Helper()
	to := endOffsets(f.t, f.kafka.Brokers(), f.topic)
	f.awaitConsumed()
	readBetween(f.t, f.kafka.Brokers(), f.read, to, func(r *kgo.Record) {
		if m := parseRecord(f.t, r); m.Delayed == 0 && m.Op != kafkasync.Truncated {
			f.last[string(m.Key)] = max(f.last[string(m.Key)], m.Seq)
		}
	})
	f.read = to

	var problems []string
	versions := queryPairs(f.t, f.pools[indexPool].Address, "SELECT id, version::text FROM docs")
	for key, seq := range f.last {
		id, err := strconv.ParseInt(key, 10, 64)
		if err != nil {
			f.t.Fatal(err)
		}
		if version, err := strconv.ParseInt(versions[id], 10, 64); err != nil || version < 2*seq {
			problems = append(problems,
				fmt.Sprintf("row %d has the version %q in the index, want at least %d: PASSED OVER",
					id, versions[id], 2*seq))
		}
	}
	reportProblems(f.t, problems)
}

// checkEqual fails the test unless a store equals the table.
func (f *consumerChaos) checkEqual(c *consumerPool) {
	f.t.Helper()
	wrong := f.diff(c)
	reportProblems(f.t, slices.Sorted(maps.Values(wrong)))
	if n := query[int](f.t, f.url, "SELECT count(*) FROM items"); n < itemsPerWriter {
		f.t.Errorf("got %d rows, want at least %d to compare", n, itemsPerWriter)
	}
}

// checkSearch compares a full-text search of the index with the table.
func (f *consumerChaos) checkSearch(word string) {
	f.t.Helper()
	const search = "SELECT count(*) FROM docs WHERE words @@ to_tsquery('simple', '%s')"
	got := query[int](f.t, f.pools[indexPool].Address, fmt.Sprintf(search, word))
	if want := query[int](f.t, f.url, "SELECT count(*) FROM items WHERE name = '"+word+"'"); got != want {
		f.t.Errorf("searching for %s: got %d rows, want %d", word, got, want)
	}
}

// runFixedFaults briefly injects each kind of fault that needs no dedicated server.
func (f *consumerChaos) runFixedFaults() {
	f.t.Helper()
	f.awaitConsumed()
	f.load.open(f.t)

	for _, c := range f.pools {
		f.grow(c)
	}
	f.awaitConsumed()

	f.truncate()
	f.bulk()
	for _, c := range f.pools {
		f.shrink(c)
	}

	f.load.close(f.t)
	f.awaitConsumed()
	f.killHolding() // last, so that no later message hides a loss
	f.checkIndexVersions()
	f.end()
}

// runRandom injects random faults until the time is up.
func (f *consumerChaos) runRandom(minutes int) {
	f.t.Helper()
	var cards []func(*consumerPool)
	for until := time.Now().Add(time.Duration(minutes) * time.Minute); time.Now().Before(until); {
		f.load.open(f.t)
		f.awaitConsumed()
		for range 8 {
			if len(cards) == 0 {
				cards = f.faults()
				f.rng.Shuffle(len(cards), func(i, j int) { cards[i], cards[j] = cards[j], cards[i] })
			}
			cards[0](f.pools[f.rng.IntN(len(f.pools))])
			cards = cards[1:]
			if f.rng.IntN(2) == 0 {
				sleep(f.t, randomDuration(f.rng, 2*time.Second))
			}
			f.checkIndexVersions() // so that no process is frozen with an old batch
		}

		f.load.close(f.t)
		f.verify()
	}
	f.end()
}

// end runs a last round with a known outcome: stale writes that only delay messages repair.
func (f *consumerChaos) end() {
	f.t.Helper()
	f.freezeHolding(false)
	healed := f.verify()

	if healed[cachePool] == 0 {
		f.t.Error("got no row of the cache that a delay message repaired, want some after the stale writes")
	}

	f.stats.staleRows = len(f.diff(f.pools[noDelayPool]))
	if f.stats.staleRows == 0 {
		f.t.Error("got no stale row in the cache that ignores delay messages, want some: " +
			"otherwise the other cache proves nothing")
	}

	f.t.Log(f.report())
	for _, c := range f.pools {
		for len(c.running) > 0 {
			c.terminate(c.running[0])
		}
	}
	if code := f.node.terminate(f.t); code != 0 {
		f.t.Errorf("got exit status %d after SIGTERM, want 0", code)
	}
}

// verify waits for all messages and compares the stores with the table. It returns, by pool, how
// many rows only a delay message repaired.
func (f *consumerChaos) verify() (healed []int) {
	f.t.Helper()
	f.checkIndexVersions()
	f.stats.rounds++
	f.stats.rows = query[int](f.t, f.url, "SELECT count(*) FROM items")

	stale := make([]int, len(f.pools))
	for i, c := range f.pools {
		stale[i] = len(f.diff(c))
	}

	f.awaitDelayMessages()
	f.checkEqual(f.pools[indexPool])
	f.checkEqual(f.pools[cachePool])
	f.checkSearch("teapot")
	f.checkSearch("kettle")

	for i, c := range f.pools {
		healed = append(healed, c.healed())
		f.stats.healed[i] += healed[i]
		if i != noDelayPool && healed[i] < stale[i] {
			f.t.Errorf("%s: got %d rows repaired by a delay message, "+
				"want at least the %d that were stale after all instant messages", c.Name, healed[i], stale[i])
		}
		c.resetHealed()
	}

	f.t.Logf("round %d is verified: %d rows; "+
		"stale when all instant messages were handled: %d of the index, %d of the cache, "+
		"%d of the one without delay messages; repaired by a delay message alone: %d, %d",
		f.stats.rounds, f.stats.rows, stale[indexPool], stale[cachePool], stale[noDelayPool],
		healed[indexPool], healed[cachePool])
	return healed
}

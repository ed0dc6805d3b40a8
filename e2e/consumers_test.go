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
	seed := tier.Seed(t)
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

func (cc *consumerChaos) insert() {
	cc.t.Helper()
	execute(cc.t, cc.url, fmt.Sprintf(someItems, itemWriters, itemWriters*itemsPerWriter))
}

// awaitConsumed waits until all pools have handled the instant messages of everything committed so
// far.
func (cc *consumerChaos) awaitConsumed() {
	cc.t.Helper()
	pos := query[string](cc.t, cc.url, "SELECT (pg_current_wal_insert_lsn() - 1)::text")
	cc.barriers(func(ctx context.Context, cfg consumer.Config) error {
		return consumer.BarrierAt(ctx, cfg, consumer.Publisher{Nodes: []string{cc.sandbox.http}}, pos)
	})
}

func (cc *consumerChaos) barriers(barrier func(context.Context, consumer.Config) error) {
	cc.t.Helper()
	for _, c := range cc.pools {
		ctx, cancel := context.WithTimeout(cc.t.Context(), 2*time.Minute)
		err := barrier(ctx, c.config())
		cancel()
		c.requireAlive()
		if err != nil {
			cc.t.Fatal(err)
		}
	}
}

// awaitDelayMessages waits until every delay message has been published and handled.
func (cc *consumerChaos) awaitDelayMessages() {
	cc.t.Helper()
	ctx, cancel := context.WithTimeout(cc.t.Context(), 2*time.Minute)
	defer cancel()

	delayer := consumer.Config{
		Brokers: []string{cc.kafka.Brokers()},
		Topics:  []string{cc.topic},
		Name:    fmt.Sprintf("%s-delayer-%d", cc.sandbox.name, cc.delay.Milliseconds()),
	}
	if err := consumer.Barrier(ctx, delayer); err != nil {
		cc.t.Fatal(err)
	}
	cc.barriers(consumer.Barrier)
}

// diff returns the rows in which a store differs from the primary.
func (cc *consumerChaos) diff(c *consumerPool) (problems map[int64]string) {
	cc.t.Helper()
	problems = map[int64]string{}
	want := queryPairs(cc.t, cc.url, itemRows)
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
func (cc *consumerChaos) checkIndexVersions() {
	cc.t.Helper()
	to := endOffsets(cc.t, cc.kafka.Brokers(), cc.topic)
	cc.awaitConsumed()
	readBetween(cc.t, cc.kafka.Brokers(), cc.read, to, func(r *kgo.Record) {
		if m := parseRecord(cc.t, r); m.Delayed == 0 && m.Op != kafkasync.Truncated {
			cc.last[string(m.Key)] = max(cc.last[string(m.Key)], m.Seq)
		}
	})
	cc.read = to

	var problems []string
	versions := queryPairs(cc.t, cc.pools[indexPool].Address, "SELECT id, version::text FROM docs")
	for key, seq := range cc.last {
		id, err := strconv.ParseInt(key, 10, 64)
		if err != nil {
			cc.t.Fatal(err)
		}
		if version, err := strconv.ParseInt(versions[id], 10, 64); err != nil || version < 2*seq {
			problems = append(problems,
				fmt.Sprintf("row %d has the version %q in the index, want at least %d: PASSED OVER",
					id, versions[id], 2*seq))
		}
	}
	reportProblems(cc.t, problems)
}

// checkEqual fails the test unless a store equals the table.
func (cc *consumerChaos) checkEqual(c *consumerPool) {
	cc.t.Helper()
	wrong := cc.diff(c)
	reportProblems(cc.t, slices.Sorted(maps.Values(wrong)))
	if n := query[int](cc.t, cc.url, "SELECT count(*) FROM items"); n < itemsPerWriter {
		cc.t.Errorf("got %d rows, want at least %d to compare", n, itemsPerWriter)
	}
}

// checkSearch compares a full-text search of the index with the table.
func (cc *consumerChaos) checkSearch(word string) {
	cc.t.Helper()
	const search = "SELECT count(*) FROM docs WHERE words @@ to_tsquery('simple', '%s')"
	got := query[int](cc.t, cc.pools[indexPool].Address, fmt.Sprintf(search, word))
	if want := query[int](cc.t, cc.url, "SELECT count(*) FROM items WHERE name = '"+word+"'"); got != want {
		cc.t.Errorf("searching for %s: got %d rows, want %d", word, got, want)
	}
}

// runFixedFaults briefly injects each kind of fault that needs no dedicated server.
func (cc *consumerChaos) runFixedFaults() {
	cc.t.Helper()
	cc.awaitConsumed()
	cc.load.open(cc.t)

	for _, c := range cc.pools {
		cc.grow(c)
	}
	cc.awaitConsumed()

	cc.truncate()
	cc.bulk()
	for _, c := range cc.pools {
		cc.shrink(c)
	}

	cc.load.close(cc.t)
	cc.awaitConsumed()
	cc.killHolding() // last, so that no later message hides a loss
	cc.checkIndexVersions()
	cc.end()
}

// runRandom injects random faults until the time is up.
func (cc *consumerChaos) runRandom(minutes int) {
	cc.t.Helper()
	var cards []func(*consumerPool)
	for until := time.Now().Add(time.Duration(minutes) * time.Minute); time.Now().Before(until); {
		cc.load.open(cc.t)
		cc.awaitConsumed()
		for range 8 {
			if len(cards) == 0 {
				cards = cc.faults()
				cc.rng.Shuffle(len(cards), func(i, j int) { cards[i], cards[j] = cards[j], cards[i] })
			}
			cards[0](cc.pools[cc.rng.IntN(len(cc.pools))])
			cards = cards[1:]
			if cc.rng.IntN(2) == 0 {
				sleep(cc.t, randomDuration(cc.rng, 2*time.Second))
			}
			cc.checkIndexVersions() // so that no process is frozen with an old batch
		}

		cc.load.close(cc.t)
		cc.verify()
	}
	cc.end()
}

// end runs a last round with a known outcome: stale writes that only delay messages repair.
func (cc *consumerChaos) end() {
	cc.t.Helper()
	cc.freezeHolding(false)
	healed := cc.verify()

	if healed[cachePool] == 0 {
		cc.t.Error("got no row of the cache that a delay message repaired, want some after the stale writes")
	}

	cc.stats.staleRows = len(cc.diff(cc.pools[noDelayPool]))
	if cc.stats.staleRows == 0 {
		cc.t.Error("got no stale row in the cache that ignores delay messages, want some: " +
			"otherwise the other cache proves nothing")
	}

	cc.t.Log(cc.report())
	for _, c := range cc.pools {
		for len(c.running) > 0 {
			c.terminate(c.running[0])
		}
	}
	if code := cc.node.terminate(cc.t); code != 0 {
		cc.t.Errorf("got exit status %d after SIGTERM, want 0", code)
	}
}

// verify waits for all messages and compares the stores with the table. It returns, by pool, how
// many rows only a delay message repaired.
func (cc *consumerChaos) verify() (healed []int) {
	cc.t.Helper()
	cc.checkIndexVersions()
	cc.stats.rounds++
	cc.stats.rows = query[int](cc.t, cc.url, "SELECT count(*) FROM items")

	stale := make([]int, len(cc.pools))
	for i, c := range cc.pools {
		stale[i] = len(cc.diff(c))
	}

	cc.awaitDelayMessages()
	cc.checkEqual(cc.pools[indexPool])
	cc.checkEqual(cc.pools[cachePool])
	cc.checkSearch("teapot")
	cc.checkSearch("kettle")

	for i, c := range cc.pools {
		healed = append(healed, c.healed())
		cc.stats.healed[i] += healed[i]
		if i != noDelayPool && healed[i] < stale[i] {
			cc.t.Errorf("%s: got %d rows repaired by a delay message, "+
				"want at least the %d that were stale after all instant messages", c.Name, healed[i], stale[i])
		}
		c.resetHealed()
	}

	cc.t.Logf("round %d is verified: %d rows; "+
		"stale when all instant messages were handled: %d of the index, %d of the cache, "+
		"%d of the one without delay messages; repaired by a delay message alone: %d, %d",
		cc.stats.rounds, cc.stats.rows, stale[indexPool], stale[cachePool], stale[noDelayPool],
		healed[indexPool], healed[cachePool])
	return healed
}

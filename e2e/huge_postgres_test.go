package e2e_test

import (
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

const (
	// maxMemoryMB is what a node may allocate for a transaction of any size. That includes 30 MB of
	// messages that its delayer holds and prefetches.
	maxMemoryMB = 120
	// maxGrowthMB allows for the timing of garbage collections, between two runs that both fill all
	// buffers.
	maxGrowthMB = 30
)

// requireNoMemoryGrowth requires that a node needs no more memory for four times the rows. publish
// changes that many rows in one transaction, and returns the peak of a new node that publishes it.
func requireNoMemoryGrowth(t *testing.T, rows int, publish func(rows int) (peakMB int)) {
	t.Helper()
	small := publish(rows / 4)
	large := publish(rows)

	t.Logf("%d MB for %d rows, and %d MB for %d rows", small, rows/4, large, rows)
	if large > small+maxGrowthMB {
		t.Errorf("got %d MB after %d MB for a quarter of the rows, want at most %d MB more", large, small, maxGrowthMB)
	}
}

// The payload is wide, so that the smaller transaction fills all buffers, and the larger one has
// 300 MB more.
func TestHugeTransaction_PostgresMemoryDoesNotGrow(t *testing.T) {
	tier.Set(t, tier.Soak)
	const rows = 800_000

	url := devtest.Database(t)
	execute(t, url, "CREATE TABLE big (id bigint PRIMARY KEY, filler text NOT NULL)")
	brokers := devtest.Kafka(t).Brokers()
	rules := fmt.Sprintf("- {match: public.big, topic: %s, payload: [id, filler], delay: 0}", devtest.Topic(t))
	s := newSandbox(t, plainBuild, fmt.Sprintf("brokers: [%s]", brokers), pipelineText("growing", url, rules))

	requireNoMemoryGrowth(t, rows, func(rows int) int {
		n := s.start(t)
		defer n.terminate(t)
		memory := devtest.WatchMemory(t, n.PID())
		n.awaitState(t, "streaming")

		execute(t, url,
			fmt.Sprintf("INSERT INTO big SELECT %d + i, repeat('x', 500) FROM generate_series(1, %[1]d) i", rows))
		awaitDrained(t, url, "kafkasync_growing")
		return memory.PeakMB()
	})
}

func TestHugeTransaction_PostgresUsesBoundedMemory(t *testing.T) {
	tier.Set(t, tier.Soak)

	rows := envInt(t, "E2E_ROWS", 500_000)
	brokers := devtest.Kafka(t).Brokers()
	url := devtest.Database(t)
	topic := devtest.Topic(t)
	execute(t, url,
		"CREATE TABLE big (id bigint PRIMARY KEY, n int NOT NULL DEFAULT 0, "+
			"filler text NOT NULL) WITH (fillfactor = 50)",
		fmt.Sprintf("INSERT INTO big SELECT i, 0, repeat('x', 100) FROM generate_series(1, %d) i", rows))

	s := newSandbox(t, plainBuild, fmt.Sprintf("brokers: [%s]", brokers),
		pipelineText("huge", url, fmt.Sprintf("- {match: public.big, topic: %s}", topic)))
	n := s.start(t)
	memory := devtest.WatchMemory(t, n.PID())
	n.awaitState(t, "streaming")

	began := time.Now()
	execute(t, url, "UPDATE big SET n = n + 1")
	updated := time.Now()
	awaitDrained(t, url, "kafkasync_huge")
	first := memory.PeakMB()
	t.Logf("the UPDATE of %d rows took %s, the rest %s; the process had at most %d MB",
		rows, updated.Sub(began).Round(time.Millisecond), time.Since(updated).Round(time.Millisecond), first)

	found := countKeys(t, brokers, topic, rows)
	if len(found) != 1 {
		t.Fatalf("got messages at %d positions, want those of one transaction", len(found))
	}
	for pos, seen := range found {
		if seen.messages != rows || seen.distinct != rows {
			t.Errorf("at %s: got %d messages about %d rows, want each of %d rows once",
				pos, seen.messages, seen.distinct, rows)
		}
		delete(found, pos)
	}

	// Repeat the update and kill the process halfway. The transaction is resent, and nothing is
	// missing.
	start := endOffsets(t, brokers, topic).total()
	execute(t, url, "UPDATE big SET n = n + 1")
	part := start + 1 + tier.Random(t).Int64N(int64(rows)*9/10)
	eventually(t, 10*time.Minute, func() string {
		if end := endOffsets(t, brokers, topic).total(); end < part {
			return fmt.Sprintf("the topic ends at %d, want %d", end, part)
		}
		return ""
	})

	killed := memory.PeakMB()
	n.kill(t)
	n = s.start(t)
	memory = devtest.WatchMemory(t, n.PID())
	awaitDrained(t, url, "kafkasync_huge")
	second := memory.PeakMB()
	t.Logf("killed after %d of %d messages; the processes had at most %d MB and %d MB",
		endOffsets(t, brokers, topic).total()-start-int64(rows), rows, killed, second)

	again := 0
	for pos, seen := range countKeys(t, brokers, topic, rows) {
		if seen.distinct != rows {
			t.Errorf("at %s: got messages about %d rows, want all %d", pos, seen.distinct, rows)
		}
		again++
	}
	if again != 2 {
		t.Errorf("got messages at %d positions, want 2", again)
	}

	for what, mb := range map[string]int{
		"the first process":       first,
		"the one that was killed": killed,
		"the one after it":        second,
	} {
		if mb > maxMemoryMB {
			t.Errorf("%s: got %d MB of peak memory, want at most %d", what, mb, maxMemoryMB)
		}
	}

	if code := n.terminate(t); code != 0 {
		t.Errorf("got exit status %d after SIGTERM, want 0", code)
	}
}

// keyCount counts the messages of one transaction.
type keyCount struct {
	messages, distinct int
	seen               []bool // by id
}

// countKeys reads a topic with the keys 1 to rows, and counts the instant messages by position.
func countKeys(t testing.TB, brokers, topic string, rows int) map[string]*keyCount {
	t.Helper()
	return countKeysBetween(t, brokers, offsets{}, endOffsets(t, brokers, topic), rows)
}

func countKeysBetween(t testing.TB, brokers string, from, to offsets, rows int) map[string]*keyCount {
	t.Helper()
	found := map[string]*keyCount{}
	readBetween(t, brokers, from, to, func(r *kgo.Record) {
		m := parseRecord(t, r)
		if m.Delayed > 0 {
			return
		}

		id, err := strconv.Atoi(string(m.Key))
		if err != nil || id < 1 || id > rows || m.Op != kafkasync.Updated ||
			string(m.Value) != fmt.Sprintf(`{"id":%d}`, id) {
			t.Fatalf("%s: got %c %q %q, want the update of a row", locationOf(&m), m.Op, m.Key, m.Value)
		}

		k := found[m.Pos]
		if k == nil {
			k = &keyCount{seen: make([]bool, rows+1)}
			found[m.Pos] = k
		}
		k.messages++
		if !k.seen[id] {
			k.seen[id] = true
			k.distinct++
		}
	})
	return found
}

package e2e_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// delayFixture is two tables that share a topic, each with its own rule.
type delayFixture struct {
	t       *testing.T
	url     string
	brokers string
	topic   string
	sandbox *sandbox
	killed  time.Time // when a node was last killed; zero if none was
}

func newDelayFixture(t *testing.T, a, b string) *delayFixture {
	t.Helper()
	d := &delayFixture{t: t, url: devtest.Database(t), brokers: devtest.Kafka(t).Brokers(), topic: devtest.Topic(t)}
	execute(t, d.url, "CREATE TABLE a (id int PRIMARY KEY)", "CREATE TABLE b (id int PRIMARY KEY)")
	d.sandbox = newSandbox(t, raceBuild, d.kafka(), d.pipeline(a, b))
	return d
}

func (d *delayFixture) kafka() string {
	return kafkaSection(d.brokers, partitions)
}

func (d *delayFixture) pipeline(a, b string) string {
	return pipelineText("delayed", d.url,
		fmt.Sprintf("- {match: public.a, topic: %[1]s, delay: %[2]s}\n- {match: public.b, topic: %[1]s, delay: %[3]s}",
			d.topic, a, b))
}

// change restarts the node with other delays.
func (d *delayFixture) change(n *node, a, b string) *node {
	d.t.Helper()
	if code := n.terminate(d.t); code != 0 {
		d.t.Fatalf("got exit status %d after SIGTERM, want 0", code)
	}
	d.sandbox.rewrite(d.t, d.kafka(), d.pipeline(a, b))
	n = d.sandbox.start(d.t)
	n.awaitState(d.t, "streaming")
	return n
}

// write inserts rows with consecutive IDs.
func (d *delayFixture) write(table string, from, rows int) {
	d.t.Helper()
	execute(d.t, d.url, fmt.Sprintf("INSERT INTO %s SELECT generate_series(%d, %d)", table, from, from+rows-1))
}

// messages returns a table's messages with the given delay, by seq: the delay messages if repeats
// is set, otherwise the instant messages.
func (d *delayFixture) messages(table string, delay time.Duration, repeats bool) map[int64]message {
	d.t.Helper()
	found := map[int64]message{}
	repeated := map[int64]bool{}

	readTo(d.t, d.brokers, endOffsets(d.t, d.brokers, d.topic), func(r *kgo.Record) {
		m := parseRecord(d.t, r)
		if m.Table != "public."+table || m.Delay+m.Delayed != delay || (m.Delayed != 0) != repeats {
			return
		}
		switch first, again := found[m.Seq]; {
		case !again:
			found[m.Seq] = m
		case repeats && !repeated[m.Seq] && m.Committed.Add(delay).Before(d.killed):
			// the killed node had sent it but not committed the offset
			repeated[m.Seq] = true
		default:
			d.t.Errorf("%s: got seq %d again, want it only at %s", locationOf(&m), m.Seq, locationOf(&first))
		}
	})
	return found
}

// awaitResent waits for the delay messages of all rows written with a delay, and checks each.
func (d *delayFixture) awaitResent(table string, delay time.Duration, rows int) {
	d.t.Helper()
	var repeats map[int64]message
	eventually(d.t, time.Minute, func() string {
		repeats = d.messages(table, delay, true)
		if len(repeats) < rows {
			return fmt.Sprintf("%d of %d rows of %s have their delay message after %s",
				len(repeats), rows, table, delay)
		}
		return ""
	})

	first := d.messages(table, delay, false)
	if len(first) != rows || len(repeats) != rows {
		d.t.Errorf("got %d messages of %s and %d delay messages with the delay %s, want %d of each",
			len(first), table, len(repeats), delay, rows)
	}

	for seq, delayed := range repeats {
		m, ok := first[seq]
		switch after := delayed.appended.Sub(m.appended); {
		case !ok:
			d.t.Errorf("%s: got a delay message without an instant message", locationOf(&delayed))
		case after < delay || after > delay+time.Minute:
			d.t.Errorf("%s: came %s after its message, want %s, and at most a minute later",
				locationOf(&delayed), after, delay)
		case string(delayed.Key) != string(m.Key) || string(delayed.Value) != string(m.Value) || delayed.Op != m.Op ||
			delayed.Pipeline != m.Pipeline || delayed.Pos != m.Pos || !delayed.Committed.Equal(m.Committed) ||
			delayed.Partition != m.Partition:
			d.t.Errorf("got the delay message %+v, want a copy of %+v", delayed, m)
		}
	}
}

// shown returns the topic's delays from the node's status.
func (d *delayFixture) shown() (all []api.Delay) {
	d.t.Helper()
	status, err := d.sandbox.status(d.t.Context())
	if err != nil {
		d.t.Fatal(err)
	}
	for _, one := range status.Delays {
		if one.Topic == d.topic {
			all = append(all, one)
		}
	}
	return all
}

// late counts the delay messages of a table that came more than a second late.
func (d *delayFixture) late(table string, delay time.Duration) (n int) {
	d.t.Helper()
	first := d.messages(table, delay, false)
	for seq, delayed := range d.messages(table, delay, true) {
		if delayed.appended.Sub(first[seq].appended) > delay+time.Second {
			n++
		}
	}
	return n
}

func TestDelayer_HonorsTwoDelaysOnOneTopic(t *testing.T) {
	tier.Set(t, tier.Kafka)

	d := newDelayFixture(t, "2s", "3s")
	n := d.sandbox.start(t)
	n.awaitState(t, "streaming")

	d.write("a", 1, 1)
	d.write("b", 1, 1)
	d.awaitResent("a", 2*time.Second, 1) // the consumer groups have formed
	d.awaitResent("b", 3*time.Second, 1)

	// A stalled machine makes one round late. A faulty node is late in every round.
	rows := 1
	late := func() int { return d.late("a", 2*time.Second) + d.late("b", 3*time.Second) }
	eventually(t, time.Minute, func() string {
		before := late()
		d.write("a", rows+1, 500)
		d.write("b", rows+1, 500)
		rows += 500
		d.awaitResent("a", 2*time.Second, rows)
		d.awaitResent("b", 3*time.Second, rows)
		if got := late() - before; got > 0 {
			t.Logf("%d delay messages of this round were late", got)
			return fmt.Sprintf("got %d of 1000 delay messages more than a second late, want none", got)
		}
		return ""
	})

	eventually(t, time.Minute, func() string {
		for _, one := range d.shown() {
			if one.Waiting != 0 || one.NextDue != nil || one.Lost != 0 || one.Error != "" {
				return fmt.Sprintf("got %+v, want no waiting or lost message, and no error", one)
			}
		}
		return ""
	})

	out, _, _ := d.sandbox.command(t, "status")
	checkContains(t, "status", out, "DELAYED TOPIC", d.topic, "2s", "3s")

	// Metrics appear only after a scan has finished, so a zero for waiting messages may date from
	// before the last round.
	labels := fmt.Sprintf(`{delay="2000",topic="%s"}`, d.topic)
	all := fmt.Sprintf("%s %d", labels, rows)
	d.sandbox.awaitMetrics(t, "kafkasync_delayer_resent_total"+all, "kafkasync_delayer_waiting"+labels+" 0",
		"kafkasync_delayer_lost_total"+labels+" 0", "kafkasync_delayer_late_seconds_count"+all)
}

func TestDelayer_ReportsWaitingMessages(t *testing.T) {
	tier.Set(t, tier.Kafka)
	d := newDelayFixture(t, "1h", "0")
	d.sandbox.start(t).awaitState(t, "streaming")

	d.write("a", 1, 500)
	eventually(t, time.Minute, func() string {
		if all := d.shown(); len(all) != 1 || all[0].Waiting <= 0 || all[0].NextDue == nil {
			return fmt.Sprintf("got %+v, want messages that wait, and when the next one is due", all)
		}
		return ""
	})
}

func TestDelay_ScheduledMessagesAreStillSentAfterDelayIsChanged(t *testing.T) {
	tier.Set(t, tier.Kafka)
	d := newDelayFixture(t, "4s", "5s")
	n := d.sandbox.start(t)
	n.awaitState(t, "streaming")

	d.write("a", 1, 200)
	d.write("b", 1, 200)
	awaitDrained(t, d.url, "kafkasync_delayed")

	// One delay is switched off, the other becomes shorter, while messages wait.
	n = d.change(n, "0", "2s")
	d.write("a", 1000, 100)
	d.write("b", 1000, 100)

	// A killed node's delayer is replaced once its session times out.
	awaitDrained(t, d.url, "kafkasync_delayed")
	n.kill(t)
	d.killed = time.Now()
	n = d.sandbox.start(t)
	n.awaitState(t, "streaming")

	d.awaitResent("a", 4*time.Second, 200)
	d.awaitResent("b", 5*time.Second, 200)
	d.awaitResent("b", 2*time.Second, 100)

	if got := len(d.messages("a", 0, false)); got != 100 {
		t.Errorf("got %d messages of a without a delay, want 100", got)
	}

	eventually(t, time.Minute, func() string {
		var known []int64
		for _, one := range d.shown() {
			known = append(known, one.DelayMS)
		}
		slices.Sort(known)
		if want := []int64{2000, 4000, 5000}; !slices.Equal(known, want) {
			return fmt.Sprintf("got the delays %v shown, want %v, for which messages may still wait", known, want)
		}
		return ""
	})

	if code := n.terminate(t); code != 0 {
		t.Errorf("got exit status %d after SIGTERM, want 0", code)
	}
}

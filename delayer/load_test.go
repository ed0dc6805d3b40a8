package delayer_test

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"sort"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

const (
	sessionTimeout = 15 * time.Second
	// takeover is how late the partitions of a lost process may be.
	takeover = sessionTimeout + 3*time.Second
	onTime   = time.Second
	// uncommitted is the maximum time until a process's work is committed: commits are half a
	// second apart, and each takes longer on a busy machine.
	uncommitted = 3 * time.Second
)

// outage is the loss of a process, after which its partitions had no owner for a while.
type outage struct {
	at         time.Time
	partitions []int32
	committed  offsetMap // the group's offsets at that time; nil if they are not known
}

// repeats reports whether the outage explains a repeated delay message of i, which was due at due
// and first sent at first.
func (o outage) repeats(i *entry, due, first time.Time) bool {
	if o.committed == nil {
		return o.covers(i.Partition, first, uncommitted, uncommitted) ||
			o.covers(i.Partition, due, uncommitted, uncommitted)
	}
	return slices.Contains(o.partitions, i.Partition) && i.Offset >= o.committed[i.Partition] && !due.After(o.at)
}

// covers reports whether due falls within the partition's outage, with margins before and after.
func (o outage) covers(partition int32, due time.Time, before, after time.Duration) bool {
	return slices.Contains(o.partitions, partition) && due.After(o.at.Add(-before)) && due.Before(o.at.Add(after))
}

// verdict is the result of judge: what the records of a topic show about the delay messages of one
// delay.
type verdict struct {
	delay   time.Duration
	outages []outage

	instants, delayMessages, collapsed int
	// Delay messages that came after one with the same seq or a higher one.
	repeats  int
	reach    time.Duration   // how long before an outage the oldest repeat was first sent
	late     []time.Duration // sorted lateness of the delay messages not due in an outage
	excused  int             // how many were due in an outage
	problems []string
}

func (v *verdict) complain(format string, args ...any) {
	v.problems = append(v.problems, fmt.Sprintf(format, args...))
}

// row holds the records of a partition about one row.
type row struct {
	instants, news, delayMessages []*entry
	walls                         []int64 // offsets of truncates
}

// judge compares every message that has the delay with the delay messages. The records are in
// offset order within each partition, and were written in seq order.
func judge(all []entry, delay time.Duration, outages ...outage) *verdict {
	v := &verdict{delay: delay, outages: outages}
	rows, walls := map[string]*row{}, map[string][]int64{}
	// Done: the delay messages of a partition that were ahead of all before.
	of, done := map[string]*entry{}, map[int32][]*entry{}

	for i := range all {
		e := &all[i]
		table := fmt.Sprintf("%d %s %s", e.Partition, e.Pipeline, e.Table)
		if e.Op == kafkasync.Truncated {
			walls[table] = append(walls[table], e.Offset)
			if e.Delayed != 0 {
				v.complain("%s is a delay message of a truncate", formatEntry(e))
			}
			continue
		}
		if e.Delay != delay && e.Delayed != delay {
			continue
		}

		key := fmt.Sprintf("%s %q %q", table, e.Key, e.Value)
		one := fmt.Sprintf("%s %d", key, e.Seq)
		r := rows[key]
		if r == nil {
			r = &row{}
			rows[key] = r
		}
		if e.Delayed == 0 {
			v.instants++
			r.instants, of[one] = append(r.instants, e), e
			continue
		}

		v.delayMessages++
		r.delayMessages = append(r.delayMessages, e)
		if v.delayMessage(e, of[one], done[e.Partition]) {
			done[e.Partition], r.news = append(done[e.Partition], e), append(r.news, e)
		}
	}

	for key, r := range rows {
		for _, i := range r.instants {
			r.walls = walls[fmt.Sprintf("%d %s %s", i.Partition, i.Pipeline, i.Table)]
			v.covered(r, key, i, of)
		}
	}
	slices.Sort(v.late)
	return v
}

// delayMessage checks the delay message of i, and reports whether it is not a duplicate. done holds
// the partition's earlier delay messages.
func (v *verdict) delayMessage(delayMessage, i *entry, done []*entry) bool {
	if i == nil {
		v.complain("%s is no message's delay message", formatEntry(delayMessage))
		return false
	}

	if want := delayMessageHeaders(i); !slices.EqualFunc(delayMessage.headers, want, func(a, b kgo.RecordHeader) bool {
		return a.Key == b.Key && bytes.Equal(a.Value, b.Value)
	}) {
		v.complain("%s: got the headers %s, want %s",
			formatEntry(delayMessage), headersText(delayMessage.headers), headersText(want))
	}

	due := i.at.Add(v.delay)
	if delayMessage.at.Before(due) {
		v.complain("%s came %s EARLY", formatEntry(delayMessage), due.Sub(delayMessage.at))
	}

	// done[n] shows when the partition first reached this seq. For a process that is catching up,
	// that is later than the delay message was due.
	n := sort.Search(len(done), func(n int) bool { return done[n].Seq >= delayMessage.Seq })
	if n == len(done) {
		return true
	}

	v.repeats++
	for _, h := range v.outages { // only the loss of a process may cause a repetition
		if h.repeats(i, due, done[n].at) {
			v.reach = max(v.reach, h.at.Sub(done[n].at))
			return false
		}
	}
	v.complain("%s came after a delay message with seq %d, and no process was lost: AGAIN or out of order",
		formatEntry(delayMessage), done[len(done)-1].Seq)
	return false
}

// covered checks that an instant message has a delay message, or that a newer one from before the
// next truncate has one.
func (v *verdict) covered(r *row, key string, i *entry, of map[string]*entry) {
	wall := int64(1) << 62
	if at := sort.Search(len(r.walls), func(w int) bool { return r.walls[w] > i.Offset }); at < len(r.walls) {
		wall = r.walls[at]
	}

	fits := func(delayMessage *entry) bool {
		other := of[fmt.Sprintf("%s %d", key, delayMessage.Seq)]
		return delayMessage.Seq >= i.Seq && other != nil && other.Offset < wall
	}

	var delayMessage *entry
	at := sort.Search(len(r.news), func(n int) bool { return r.news[n].Seq >= i.Seq })
	if at < len(r.news) && fits(r.news[at]) {
		delayMessage = r.news[at]
	} else if at := slices.IndexFunc(r.delayMessages, fits); at >= 0 {
		delayMessage = r.delayMessages[at]
	}
	if delayMessage == nil {
		v.complain("%s has no delay message, nor has a newer one that it may collapse into: LOST", formatEntry(i))
		return
	}

	if delayMessage.Seq != i.Seq {
		v.collapsed++
	}

	due := i.at.Add(v.delay)
	for _, h := range v.outages {
		// A message that was due just before the outage, and not late yet, is also excused.
		if h.covers(i.Partition, due, onTime, takeover) {
			v.excused++
			return
		}
	}
	v.late = append(v.late, delayMessage.at.Sub(due))
}

// delayMessageHeaders returns the headers that a message's delay message must have.
func delayMessageHeaders(i *entry) []kgo.RecordHeader {
	headers := slices.Clone(i.headers)
	for n := range headers {
		if headers[n].Key == "delay" {
			headers[n].Key = "delayed"
		}
	}
	return headers
}

func headersText(headers []kgo.RecordHeader) string {
	var b strings.Builder
	for _, h := range headers {
		fmt.Fprintf(&b, "%s=%q ", h.Key, h.Value)
	}
	return b.String()
}

func formatEntry(e *entry) string {
	return fmt.Sprintf("partition %d, offset %d (key %s, value %s, op %s, seq %d, delay %s, delayed %s)",
		e.Partition, e.Offset, e.Key, e.Value, e.Op, e.Seq, e.Delay, e.Delayed)
}

// percentile returns the pth percentile of lateness.
func (v *verdict) percentile(p float64) time.Duration {
	if len(v.late) == 0 {
		return 0
	}
	return v.late[min(len(v.late)-1, int(float64(len(v.late))*p/100))]
}

// percentOnTime returns the percentage of delay messages that were on time.
func (v *verdict) percentOnTime() float64 {
	in, _ := slices.BinarySearch(v.late, onTime+time.Millisecond)
	return 100 * float64(in) / float64(max(1, len(v.late)))
}

// reportVerdict fails the test if there are problems, and logs the numbers.
func reportVerdict(t testing.TB, v *verdict) {
	t.Helper()
	t.Logf("delay %s: %d messages, %d delay messages, %d collapsed, "+
		"%d repeats (first sent up to %s before the outage), %d due during an outage; "+
		"late: 50%% %s, 95%% %s, 99%% %s, 99.9%% %s, most %s; %.3f%% within %s",
		v.delay, v.instants, v.delayMessages, v.collapsed, v.repeats, v.reach, v.excused,
		v.percentile(50), v.percentile(95), v.percentile(99),
		v.percentile(99.9), v.percentile(100), v.percentOnTime(), onTime)

	for n, problem := range v.problems {
		if n == 10 {
			t.Errorf("and %d more", len(v.problems)-n)
			break
		}
		t.Error(problem)
	}
}

// judge must find each kind of problem, or the load test would always pass.
func TestDelayMessageVerifier_DetectsMissingEarlyAlteredAndDuplicateMessages(t *testing.T) {
	begin := time.UnixMilli(1_700_000_000_000)
	const delay = 10 * time.Second
	record := func(offset int64, ms int, id string, op kafkasync.Op, seq int64, name string) entry {
		header := func(key, value string) kgo.RecordHeader { return kgo.RecordHeader{Key: key, Value: []byte(value)} }
		e := entry{at: begin.Add(time.Duration(ms) * time.Millisecond), Message: kafkasync.Message{
			Offset:   offset,
			Key:      []byte(id),
			Value:    []byte(`{"id":` + id + `}`),
			Op:       op,
			Pipeline: "shop",
			Table:    "public.t",
			Seq:      seq,
		}}
		e.headers = []kgo.RecordHeader{header("op", op.String()), header("seq", strconv.FormatInt(seq, 10))}
		if name != "" {
			e.headers = append(e.headers, header(name, "10000"))
			if err := e.SetHeader(name, []byte("10000")); err != nil {
				t.Fatal(err)
			}
		}
		e.headers = append(e.headers, header("trace", "x"))
		return e
	}

	good := func() []entry {
		return []entry{
			record(0, 0, "1", 'c', 1, "delay"),
			record(1, 10, "2", 'c', 2, "delay"),
			record(2, 20, "1", 'u', 3, "delay"), // the first collapses into it
			record(3, 30, "", 't', 4, ""),
			record(4, 40, "1", 'u', 5, "delay"),
			record(5, 50, "9", 'u', 6, ""),
			record(6, 10_020, "2", 'c', 2, "delayed"),
			record(7, 10_021, "1", 'u', 3, "delayed"),
			record(8, 10_500, "1", 'u', 5, "delayed"),
		}
	}

	again := func(all []entry) []entry { return append(all, record(9, 20_000, "2", 'c', 2, "delayed")) }
	tests := []struct {
		name    string
		ruin    func([]entry) []entry
		outages []outage
		want    string // "" if nothing is wrong
	}{
		{"nothing is wrong", func(all []entry) []entry { return all }, nil, ""},
		{
			"a delay message is missing", func(all []entry) []entry { return slices.Delete(all, 6, 7) }, nil,
			"offset 1 (key 2, value {\"id\":2}, op c, seq 2, delay 10s, delayed 0s) has no delay message",
		},
		{"all delay messages are missing", func(all []entry) []entry { return all[:6] }, nil, "LOST"},
		{"a delay message is early", func(all []entry) []entry {
			all[6].at = begin.Add(10_009 * time.Millisecond)
			return all
		}, nil, "1ms EARLY"},
		{"a header has another value", func(all []entry) []entry {
			all[6].headers[3].Value = []byte("y")
			return all
		}, nil, `trace="y"`},
		{"a header is missing", func(all []entry) []entry {
			all[6].headers = all[6].headers[:3]
			return all
		}, nil, "got the headers"},
		{"a delay message still carries the delay", func(all []entry) []entry {
			all[6].headers[2].Key = "delay"
			return all
		}, nil, "got the headers"},
		{"a delay message has another value", func(all []entry) []entry {
			all[6].Value = []byte("{}")
			return all
		}, nil, "is no message's delay message"},
		{"a delay message has an unknown seq", func(all []entry) []entry {
			all[6].Seq = 7
			return all
		}, nil, "is no message's delay message"},
		{"the older one of a row is the delay message", func(all []entry) []entry {
			all[7] = record(7, 10_021, "1", 'c', 1, "delayed")
			return all
		}, nil, "seq 3, delay 10s, delayed 0s) has no delay message"},
		{
			"a message has collapsed across a truncate",
			func(all []entry) []entry { return slices.Delete(all, 7, 8) }, nil,
			"seq 3, delay 10s, delayed 0s) has no delay message",
		},
		{"delay messages have changed places", func(all []entry) []entry {
			all[6], all[7] = record(6, 10_021, "1", 'u', 3, "delayed"), record(7, 10_022, "2", 'c', 2, "delayed")
			return all
		}, nil, "out of order"},
		{
			"a truncate has a delay message",
			func(all []entry) []entry { return append(all, record(9, 10_030, "", 't', 4, "delayed")) }, nil,
			"delay message of a truncate",
		},
		{"a delay message comes again", again, nil, "AGAIN"},
		{
			"a delay message comes again because a process was lost", again,
			[]outage{{at: begin.Add(10_500 * time.Millisecond), partitions: []int32{0}}},
			"",
		},
		{"a delay message that came late comes again because a process was lost", func(all []entry) []entry {
			for i := 6; i <= 8; i++ {
				all[i].at = all[i].at.Add(5 * time.Second)
			}
			return again(all)
		}, []outage{{at: begin.Add(15_500 * time.Millisecond), partitions: []int32{0}}}, ""},
		{
			"a delay message comes again because a process was lost, but later", again,
			[]outage{{at: begin.Add(14 * time.Second), partitions: []int32{0}}},
			"AGAIN",
		},
		{
			"a delay message comes again because a process was lost, but of another partition", again,
			[]outage{{at: begin.Add(10_500 * time.Millisecond), partitions: []int32{1}}},
			"AGAIN",
		},
		{
			"a delay message comes again that was long not committed", again,
			[]outage{{begin.Add(19 * time.Second), []int32{0}, offsetMap{0: 1}}},
			"",
		},
		{
			"a delay message comes again that was committed", again,
			[]outage{{begin.Add(11 * time.Second), []int32{0}, offsetMap{0: 2}}},
			"AGAIN",
		},
		{
			"a delay message comes again that was not due at the loss", again,
			[]outage{{begin.Add(10 * time.Second), []int32{0}, offsetMap{0: 1}}},
			"AGAIN",
		},
	}

	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			got := strings.Join(judge(test.ruin(good()), delay, test.outages...).problems, "\n")
			if test.want == "" && got != "" || !strings.Contains(got, test.want) {
				t.Errorf("got the verdict %q, want %q in it", got, test.want)
			}
		})
	}

	v := judge(good(), delay)
	want := []time.Duration{time.Millisecond, 10 * time.Millisecond, 21 * time.Millisecond, 460 * time.Millisecond}
	if !slices.Equal(v.late, want) || v.collapsed != 1 || v.percentOnTime() != 100 {
		t.Errorf("got the latenesses %v, %d collapsed, %.1f%% in time, want %v, 1, 100%%",
			v.late, v.collapsed, v.percentOnTime(), want)
	}

	slow := good()
	slow[8].at = slow[8].at.Add(time.Second)
	if v := judge(slow, delay); v.percentOnTime() != 75 {
		t.Errorf("got %.1f%% in time, want 75%%: one of four was 1.46 s late", v.percentOnTime())
	}

	v = judge(slow, delay, outage{at: begin.Add(9 * time.Second), partitions: []int32{0}})
	if v.excused != 4 || len(v.late) != 0 {
		t.Errorf("got %d excused, want all 4 that were due during the outage", v.excused)
	}
}

// load writes messages to a fixture steadily, as a pipeline does, until it is stopped.
type load struct {
	kafkaFixture *kafkaFixture
	alien        *kgo.Client
	rng          *rand.Rand
	stop         context.CancelFunc
	done         chan struct{}
	failed       error
}

const (
	loadTick = 50 * time.Millisecond
	perTick  = 50 // 1,000 messages a second
)

// startLoad starts a load.
func startLoad(t testing.TB, s *kafkaFixture) *load {
	t.Helper()
	alien, err := kgo.NewClient(kgo.SeedBrokers(s.brokers), kgo.DefaultProduceTopic(s.topic))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(alien.Close)

	ctx, stop := context.WithCancel(t.Context())
	l := &load{kafkaFixture: s, alien: alien, rng: rand.New(rand.NewPCG(1, 2)), stop: stop, done: make(chan struct{})}
	go func() {
		defer close(l.done)
		tick := time.NewTicker(loadTick)
		defer tick.Stop()
		for n := 1; l.failed == nil; n++ {
			select {
			case <-tick.C:
				// A write that is in flight when the load stops is completed.
				l.failed = l.write(context.WithoutCancel(ctx), n)
			case <-ctx.Done():
				return
			}
		}
	}()

	t.Cleanup(func() { l.end(t) })
	return l
}

// end stops the load.
func (l *load) end(t testing.TB) {
	t.Helper()
	l.stop()
	<-l.done
	closed(t, l.failed)
	l.failed = nil
}

// write writes the messages of one tick. Some rows change again and again, so that some of their
// messages are due together.
func (l *load) write(ctx context.Context, tick int) error {
	s := l.kafkaFixture
	err := s.write(ctx, func() (all []kafkasync.Message) {
		for i := range perTick {
			id := 1000 + l.rng.IntN(1_000_000)
			if i%4 == 0 {
				id = l.rng.IntN(20)
			}
			m := s.change(id)
			switch l.rng.IntN(10) {
			case 0:
				m.Op = kafkasync.Deleted
			case 1:
				m.Op, m.Pos = kafkasync.Created, ""
			case 2: // of a rule with another delay
				m.Delay += time.Minute
			case 3:
				m.Key, m.Value = fmt.Appendf(nil, `["ä b",%d]`, id), fmt.Appendf(nil, `{"tenant":"ä b","n":%d}`, id)
				m.Extra = append(m.Extra,
					kafkasync.Header{Key: "trace", Value: nil}, kafkasync.Header{Key: "", Value: []byte{0, 255}})
			}
			all = append(all, m)
		}

		if tick%40 == 0 {
			m := s.change(0)
			m.Op, m.Key, m.Value, m.Delay = kafkasync.Truncated, nil, []byte(`{"id":null}`), 0
			all = append(all, m)
		}
		return all
	})
	if err != nil {
		return err
	}

	foreign := &kgo.Record{Key: fmt.Append(nil, l.rng.IntN(100)), Value: []byte("somebody else's")}
	if tick%2 == 0 {
		foreign.Headers = []kgo.RecordHeader{{Key: "traceparent", Value: []byte("00-1")}}
	}
	return l.alien.ProduceSync(ctx, foreign).FirstErr()
}

// watchOffsets watches the group's offsets until verdict is called, which fails the test if any of
// them has decreased.
func (f *kafkaFixture) watchOffsets(t testing.TB) (verdict func()) {
	t.Helper()
	ctx, stop := context.WithCancel(t.Context())
	var beside sync.WaitGroup
	var problems []string
	inspections := 0

	beside.Go(func() {
		tick := time.NewTicker(50 * time.Millisecond)
		defer tick.Stop()
		before := offsetMap{}
		for ctx.Err() == nil {
			notes := map[int32]string{}
			now, err := f.committedNow(ctx, notes)
			if err == nil {
				inspections++
				for p, offset := range now {
					if offset < before[p] {
						problems = append(problems,
							fmt.Sprintf("partition %d went from %d to %d (%s)", p, before[p], offset, notes[p]))
					}
					before[p] = offset
				}
			}
			select {
			case <-tick.C:
			case <-ctx.Done():
			}
		}
	})

	return func() {
		t.Helper()
		stop()
		beside.Wait()
		if inspections < 10 {
			t.Errorf("got %d readings of the committed offsets, want at least 10", inspections)
		}
		for _, problem := range problems {
			t.Errorf("the committed offset of %s", problem)
		}
	}
}

// The acceptance test of the delayer. With E2E_SOAK=1 it takes five minutes, with a delay of 10 s.
func TestUnderLoad_ResendsOnTimeDespiteProcessFailures(t *testing.T) {
	tier.Set(t, tier.Soak)
	delay, calm, least := 3*time.Second, time.Duration(0), 95.0
	soak := os.Getenv("E2E_SOAK") != ""
	if soak {
		delay, calm, least = 10*time.Second, 50*time.Second, 99
	}
	began := time.Now()

	s := newKafkaFixture(t, devtest.Kafka(t).Brokers(), 12, delay)
	pair := s.locate(t)
	back := s.watchOffsets(t)

	a := s.process(t, spec{Name: "a"}, pair)
	b := s.process(t, spec{Name: "b"}, pair)
	c := s.process(t, spec{Name: "c"}, pair)
	s.awaitAssignment(t, "a", "b", "c")
	l := startLoad(t, s)
	sleepUntil(t, time.Now().Add(delay+2*time.Second+calm))

	var outages []outage
	lose := func(name string, how func(testing.TB)) {
		partitions := s.assignments(t)[name]
		how(t)
		outages = append(outages, outage{at: time.Now(), partitions: partitions})
		t.Logf("%s: %s is lost, with %d partitions", time.Since(began).Round(time.Second), name, len(partitions))
	}

	lose("a", a.kill)
	s.awaitAssignment(t, "b", "c")
	sleepUntil(t, time.Now().Add(calm))

	d := s.process(t, spec{Name: "d"}, pair)
	s.awaitAssignment(t, "b", "c", "d")
	sleepUntil(t, time.Now().Add(calm))

	lose("b", b.freeze)
	s.awaitAssignment(t, "c", "d")
	sleepUntil(t, time.Now().Add(calm/2)) // the group has finished its rebalance long before

	b.wake(t)
	s.awaitAssignment(t, "b", "c", "d")
	sleepUntil(t, time.Now().Add(2*time.Second))
	if soak {
		sleepUntil(t, began.Add(5*time.Minute))
	}

	l.end(t)
	s.awaitDrained(t)
	back()
	t.Logf("%s: nothing waits any more", time.Since(began).Round(time.Second))
	for _, p := range []*process{b, c, d} {
		t.Logf("process %s had at most %d kB", p.name, p.memory(t))
	}

	v := judge(s.read(t), delay, outages...)
	reportVerdict(t, v)
	if v.percentOnTime() < least {
		t.Errorf("got %.3f%% of the messages re-sent within %s of being due, want %.0f%%",
			v.percentOnTime(), onTime, least)
	}
	if soak && v.reach > time.Second {
		t.Errorf("got repeats of messages sent %s before their process was lost, want at most 1 s", v.reach)
	}
	if v.instants < 10_000 || v.collapsed < 100 {
		t.Errorf("got %d messages, of which %d collapsed, want at least 10,000 and 100", v.instants, v.collapsed)
	}
}

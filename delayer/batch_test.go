package delayer

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
)

// partitionOf builds a partition from message descriptions. Each is "row seq" followed by optional
// words: a payload, "wall" (preceded by a truncate), "gone" (tombstone), "orders" or "crm" (another
// table or pipeline), "r" (backfill message), "one" (addressed to a single consumer), "routine",
// "tracked" or "created" (CreateTime timestamp). "/" ends a chunk.
func partitionOf(texts ...string) *partition {
	p := &partition{chunks: []*messageChunk{{}}}
	for i, text := range texts {
		if text == "/" {
			p.chunks = append(p.chunks, &messageChunk{})
			continue
		}

		h := waitingMessage{
			Message: kafkasync.Message{
				Topic:    "products",
				Offset:   int64(i),
				Op:       kafkasync.Updated,
				Pipeline: "shop",
				Table:    "products",
			},
			isLogAppendTime: true,
		}
		for at, word := range strings.Fields(text) {
			switch {
			case at == 0:
				h.Key, h.Value = []byte(word), []byte(word)
			case at == 1:
				_, _ = fmt.Sscan(word, &h.Seq) // of the table "products"
			case word == "wall":
				h.afterTruncate = true
			case word == "gone":
				h.Value = nil
			case word == "orders":
				h.Table = word
			case word == "crm":
				h.Pipeline = word
			case word == "r":
				h.Op = kafkasync.Refreshed
			case word == "one":
				h.For = "indexer"
			case word == "routine":
				h.Routine = true
			case word == "tracked":
				h.Changes = []byte(`{"state":["open","paid"]}`)
			case word == "created":
				h.isLogAppendTime = false
			default:
				h.Value = []byte(word)
			}
		}

		last := p.chunks[len(p.chunks)-1]
		last.messages = append(last.messages, h)
	}
	return p
}

// dueNow is a time at which every message is due.
const dueNow = farFutureTimestamp

func gatherSeqs(b *batch, partitions ...*partition) (seqs []int64, collapsed uint64) {
	for _, p := range partitions {
		b.addDueMessages(p, 0, clockReading{node: dueNow, broker: dueNow})
	}
	b.removeMarked()
	for i := range b.messages {
		seqs = append(seqs, b.messages[i].Seq)
	}
	return seqs, b.collapsed["products"]
}

func TestBatch_DeduplicatesOnlyMessagesOfSameRow(t *testing.T) {
	tests := []struct {
		name  string
		texts []string
		want  []int64
	}{
		{"nothing", nil, nil},
		{"different rows", []string{"a 1", "b 2", "c 3"}, []int64{1, 2, 3}},
		{"one row", []string{"a 1", "a 2", "a 3"}, []int64{3}},
		{"the newest keeps its place", []string{"a 1", "b 2", "a 3", "c 4"}, []int64{2, 3, 4}},
		{"the highest seq is the newest, not the last", []string{"a 5", "b 2", "a 3", "a 4"}, []int64{5, 2}},
		{"and one that is higher still", []string{"a 5", "b 2", "a 3", "a 6"}, []int64{2, 6}},
		{"the same seq again", []string{"a 5", "b 2", "a 5"}, []int64{2, 5}},
		{"across chunks", []string{"a 1", "b 2", "/", "a 3"}, []int64{2, 3}},
		{"another payload", []string{"a 1", "a 2 other", "a 3"}, []int64{2, 3}},
		{"another table", []string{"a 1", "a 2 orders", "a 3"}, []int64{2, 3}},
		{"another pipeline", []string{"a 1", "a 2 crm", "a 3"}, []int64{2, 3}},
		{"another operation is the same row", []string{"a 1", "a 2 r"}, []int64{2}},
		{"a message for one consumer", []string{"a 1", "a 2 one", "a 3 one"}, []int64{1, 2, 3}},
		{"a message for one consumer between others", []string{"a 1", "a 2 one", "a 3"}, []int64{2, 3}},
		{"a routine message", []string{"a 1", "a 2 routine", "a 3 routine"}, []int64{1, 2, 3}},
		{"tracked changes", []string{"a 1", "a 2 tracked", "a 3 tracked", "a 4", "a 5"}, []int64{1, 2, 3, 5}},
		{"tombstones", []string{"a 2 gone", "a 3 gone", "a 4"}, []int64{2, 3, 4}},
		{"a wall", []string{"a 1", "a 2", "a 3 wall", "a 4"}, []int64{2, 4}},
		{"a wall at another row", []string{"a 1", "b 2 wall", "a 3"}, []int64{1, 2, 3}},
		{"a wall between chunks", []string{"a 1", "/", "a 3 wall"}, []int64{1, 3}},
		{"a wall behind an old seq", []string{"a 5", "a 4", "a 3 wall", "a 2"}, []int64{5, 3}},
	}
	collide := func(*kafkasync.Message) uint64 { return 7 }

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			b := newBatch()
			for range 2 { // batches are reused
				b.reset(false)
				got, collapsed := gatherSeqs(b, partitionOf(tt.texts...))
				n := len(slices.DeleteFunc(slices.Clone(tt.texts), func(s string) bool { return s == "/" }))
				if !slices.Equal(got, tt.want) || collapsed != uint64(n-len(got)) || len(b.due) != len(got) {
					t.Errorf("got seqs %v, %d collapsed, want %v", got, collapsed, tt.want)
				}
			}

			// If hashes collide, fewer messages may collapse, but never messages of different rows.
			b.rows.Hash = collide
			b.reset(false)
			got, _ := gatherSeqs(b, partitionOf(tt.texts...))

			rest := got
			for _, seq := range tt.want {
				at := slices.Index(rest, seq)
				if at < 0 {
					t.Fatalf("with colliding hashes: got seqs %v, want %v among them", got, tt.want)
				}
				rest = rest[at+1:]
			}
		})
	}
}

func TestBatch_DoesNotDeduplicateAcrossPartitions(t *testing.T) {
	b := newBatch()
	one, two := partitionOf("a 1", "a 2"), partitionOf("a 3")
	got, collapsed := gatherSeqs(b, one, two)
	if !slices.Equal(got, []int64{2, 3}) || collapsed != 1 || !slices.Equal(b.partitions, []*partition{one, two}) ||
		!one.inFlight || !two.inFlight {
		t.Errorf("got seqs %v, %d collapsed, of %d partitions, want [2 3], 1, of both",
			got, collapsed, len(b.partitions))
	}
}

func TestPartition_CommitOffsetAdvancesOnlyAfterResendIsAcknowledged(t *testing.T) {
	p := partitionOf("a 1", "b 2", "/", "c 3", "d 4")
	p.nextReadOffset = 100
	for _, c := range p.chunks {
		c.readAt = farFutureTimestamp // so that only the timestamps decide
		for i := range c.messages {
			c.messages[i].written = c.messages[i].Seq
		}
	}

	steps := []struct {
		now    int64
		flying int64 // the position while the batch is in flight
		landed int64
		free   int
	}{
		{1, 0, 1, 0},
		{3, 1, 4, 1},
		{4, 4, 100, 1},
	}

	p.advanceCommitOffset()
	for _, step := range steps {
		b := newBatch()
		b.addDueMessages(p, 0, clockReading{node: step.now, broker: step.now})
		p.advanceCommitOffset()
		if len(b.messages) == 0 || p.position.Offset != step.flying {
			t.Errorf("at %d: got %d messages in flight and the offset %d, want the offset %d",
				step.now, len(b.messages), p.position.Offset, step.flying)
		}

		if free := p.releaseAckedChunks(); len(free) != step.free || p.position.Offset != step.landed {
			t.Errorf("at %d: got %d free chunks and the offset %d, want %d and %d",
				step.now, len(free), p.position.Offset, step.free, step.landed)
		}
	}
}

func TestBatch_SizeIsBounded(t *testing.T) {
	tests := []struct {
		name    string
		size    int // of each of ten messages
		batches []int
	}{
		{"small ones", 1000, []int{10}},
		{"a tenth", batchBytes/10 - headerOverheadBytes - len("shopproductskey"), []int{10}},
		{"a little more", batchBytes/10 - headerOverheadBytes, []int{9, 1}},
		{"more than a half", batchBytes/2 + 1, []int{1, 1, 1, 1, 1, 1, 1, 1, 1, 1}},
		{"more than all", batchBytes + 1, []int{1, 1, 1, 1, 1, 1, 1, 1, 1, 1}},
	}

	for _, tt := range tests {
		for _, extra := range []bool{false, true} {
			p := partitionOf()
			for i := range 10 {
				h := waitingMessage{
					Message: kafkasync.Message{
						Topic:    "products",
						Pipeline: "shop",
						Table:    "products",
						Key:      fmt.Appendf(nil, "ke%d", i),
						Seq:      int64(i),
					},
				}
				bulk := make([]byte, tt.size)
				if extra {
					h.Extra = []kafkasync.Header{{Value: bulk}}
				} else {
					h.Value = bulk
				}
				p.chunks[0].messages = append(p.chunks[0].messages, h)
			}

			var got []int
			for range tt.batches {
				b := newBatch()
				seqs, _ := gatherSeqs(b, p)
				got = append(got, len(seqs))
				if b.size > batchBytes && len(seqs) > 1 || b.full == (p.batched == 10) {
					t.Errorf("%s: got a batch of %d bytes, full: %t, want no more than %d",
						tt.name, b.size, b.full, batchBytes)
				}
				p.inFlight = false
			}

			if !slices.Equal(got, tt.batches) || p.batched != 10 {
				t.Errorf("%s: got batches of %v messages, want %v", tt.name, got, tt.batches)
			}
		}
	}
}

func TestBatch_SendsOneMessageFirstToLearnBrokerTime(t *testing.T) {
	tests := []struct {
		name       string
		partitions []*partition
		want       []int64
		hasProbe   bool
	}{
		{"one of one", []*partition{partitionOf("a 1", "b 2")}, []int64{1}, true},
		{
			"the others wait",
			[]*partition{partitionOf("a 1"), partitionOf("b 2"), partitionOf("c 3 created")},
			[]int64{1},
			true,
		},
		{
			"those that the broker does not stamp show nothing",
			[]*partition{partitionOf("a 1 created", "b 2 created"), partitionOf("c 3", "d 4")},
			[]int64{1, 2, 3},
			true,
		},
		{"only such", []*partition{partitionOf("a 1 created", "b 2 created")}, []int64{1, 2}, false},
	}

	for _, tt := range tests {
		b := newBatch()
		b.reset(true)
		if got, _ := gatherSeqs(b, tt.partitions...); !slices.Equal(got, tt.want) || b.hasProbe != tt.hasProbe {
			t.Errorf("%s: got seqs %v, a probe: %t, want %v, %t", tt.name, got, b.hasProbe, tt.want, tt.hasProbe)
		}
	}
}

func TestBatch_ResetKeepsNoReferencesToOldMessages(t *testing.T) {
	b := newBatch()
	gatherSeqs(b, partitionOf("a 1", "a 2", "b 3"))
	b.reset(false)

	for _, m := range b.messages[:cap(b.messages)] {
		if m.Key != nil || m.Topic != "" {
			t.Fatalf("got the old message %+v, want it cleared", m)
		}
	}
	if len(b.collapsed) > 0 || b.size > 0 || b.full || b.hasProbe {
		t.Errorf("got %+v, want it empty", b)
	}
}

// decodeAndGather returns a function that decodes a thousand messages and gathers them into a
// batch.
func decodeAndGather(tb testing.TB) func() {
	tb.Helper()
	const maxRecords = 1000
	d, into := newDecoder(decodeDelay), newBatch()
	records := make([]group.Record, maxRecords)
	for i := range records {
		m := kafkasync.Message{
			Key:      fmt.Appendf(nil, "%d", i),
			Value:    fmt.Appendf(nil, `{"id":%d}`, i),
			Op:       kafkasync.Updated,
			Pipeline: "shop",
			Table:    "public.products",
			Seq:      int64(i), Committed: time.UnixMilli(1), Pos: "0/16B3748", Delay: decodeDelay,
		}
		headers, _ := m.AppendHeaders(nil, nil)
		records[i] = group.Record{
			Offset:   int64(i),
			Written:  time.UnixMilli(1),
			Appended: true,
			Key:      m.Key,
			Value:    m.Value,
			Headers:  headersOf(textOf(headers)),
		}
	}

	c := &messageChunk{}
	return func() {
		c.reset(false)
		for i := range records {
			if err := d.decodeIntoChunk(c, "products", 0, &records[i]); err != nil {
				tb.Fatal(err)
			}
		}

		p := &partition{chunks: []*messageChunk{c}}
		into.reset(false)
		into.addDueMessages(p, 0, clockReading{node: dueNow, broker: dueNow})
		into.removeMarked()
		if len(into.messages) != maxRecords {
			tb.Fatalf("got %d messages, want %d", len(into.messages), maxRecords)
		}
	}
}

// BenchmarkDecodeAndBatch measures a thousand messages in this package, without the cost of
// Kafka's client.
func BenchmarkDecodeAndBatch(b *testing.B) {
	run := decodeAndGather(b)
	b.ReportAllocs()
	for b.Loop() {
		run()
	}
}

func TestBatch_DoesNotAllocatePerMessage(t *testing.T) {
	if got := testing.AllocsPerRun(10, decodeAndGather(t)); got > 10 {
		t.Errorf("got %v allocations for a thousand messages, want those of the partition only", got)
	}
}

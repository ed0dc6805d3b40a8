package delayer

import (
	"bytes"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
)

const decodeDelay = 5 * time.Minute

func headersOf(text string) (headers []group.Header) {
	for field := range strings.FieldsSeq(text) {
		name, value, _ := strings.Cut(field, ":")
		headers = append(headers, group.Header{Name: []byte(name), Value: []byte(value)})
	}
	return headers
}

func textOf(headers []kafkasync.Header) string {
	var fields []string
	for _, h := range headers {
		fields = append(fields, h.Key+":"+string(h.Value))
	}
	return strings.Join(fields, " ")
}

// decode adds records with these headers to a chunk, and returns its messages and the last error.
func decode(texts ...string) (*messageChunk, error) {
	c, d := &messageChunk{}, newDecoder(decodeDelay)
	c.reset(false)
	var last error
	for i, text := range texts {
		r := group.Record{
			Offset:   int64(i),
			Written:  time.UnixMilli(1),
			Appended: true,
			Key:      []byte("42"),
			Value:    []byte(`{"id":42}`),
			Headers:  headersOf(text),
		}
		if err := d.decodeIntoChunk(c, "products", 3, &r); err != nil {
			last = err
		}
	}
	return c, last
}

func TestDecoder_KeepsOriginalHeaders(t *testing.T) {
	full := kafkasync.Message{
		Topic:     "products",
		Partition: 3,
		Key:       []byte("42"),
		Value:     []byte(`{"id":42}`),
		Op:        kafkasync.Deleted,
		Pipeline:  "shop",
		Table:     "public.products",
		Seq:       1<<53 - 1,
		Committed: time.UnixMilli(1_700_000_000_123).UTC(),
		Pos:       "0/16B3748",
		Xid:       731,
		Delay:     decodeDelay,
	}
	bare := full
	bare.Pos, bare.Op, bare.Seq, bare.Committed = "", kafkasync.Refreshed, 0, time.UnixMilli(0).UTC()
	newer := full
	newer.Extra = []kafkasync.Header{
		{Key: "z", Value: []byte("1")}, {Key: "a", Value: nil}, {Key: "z", Value: []byte("2")},
	}

	for name, m := range map[string]kafkasync.Message{"full": full, "bare": bare, "of a newer version": newer} {
		t.Run(name, func(t *testing.T) {
			headers, _ := m.AppendHeaders(nil, nil)
			c, err := decode(textOf(headers))
			if err != nil || len(c.messages) != 1 {
				t.Fatalf("got %d messages, error %v, want 1", len(c.messages), err)
			}

			got := c.messages[0].Message
			delayMessage, _ := got.AppendHeaders(nil, nil)
			if want := strings.Replace(textOf(headers), "delay:", "delayed:", 1); textOf(delayMessage) != want {
				t.Errorf("got the headers %s, want %s", textOf(delayMessage), want)
			}
			if got.Topic != m.Topic || got.Partition != 3 || got.Offset != 0 || !bytes.Equal(got.Key, m.Key) ||
				!bytes.Equal(got.Value, m.Value) {
				t.Errorf("got %+v, want %+v", got, m)
			}
		})
	}
}

const ours = "op:u pipeline:shop table:t seq:7 ts:1 "

func TestDecoder_SkipsRecordsWithDifferentDelay(t *testing.T) {
	tests := []struct {
		name    string
		headers string
		held    bool
		strange string // a part of the error
	}{
		{"ours", ours + "delay:300000", true, ""},
		{"ours, in another order", "delay:300000 ts:1 seq:7 table:t pipeline:shop op:u", true, ""},
		{"another delay", ours + "delay:30000", false, ""},
		{"the same delay, written otherwise", ours + "delay:0300000", false, ""},
		{"no delay", ours, false, ""},
		{"a delay message", ours + "delayed:300000", false, ""},
		{"a truncate", "op:t pipeline:shop table:t seq:7 ts:1", false, ""},
		{"without headers", "", false, ""},
		{"of another producer", "op:insert ts:today table:t content-type:json", false, ""},

		{"a truncate with a delay", "op:t pipeline:shop table:t seq:7 ts:1 delay:300000", false, "truncate"},
		{"a delay message with a delay", ours + "delayed:300000 delay:300000", false, "delayed"},
		{"nothing but a delay", "delay:300000", false, "has none"},
		{"an op that is not known", "op:x pipeline:shop table:t seq:7 ts:1 delay:300000", false, "op"},
		{"an invalid seq", "op:u pipeline:shop table:t seq:-7 ts:1 delay:300000", false, "seq"},
		{"an invalid time", "op:u pipeline:shop table:t seq:7 ts:now delay:300000", false, "ts"},
		{"without a time", "op:u pipeline:shop table:t seq:7 delay:300000", false, "lacks"},
		{"one twice for another", "op:u op:u table:t seq:7 ts:1 delay:300000", false, "twice"},
		{"one twice", ours + "pipeline:shop delay:300000", false, "twice"},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			// The neighboring messages must be unchanged.
			c, err := decode(ours+"extra:1 delay:300000", tt.headers, ours+"extra:2 delay:300000")
			if got := len(c.messages) == 3; got != tt.held {
				t.Errorf("got held = %t, want %t", got, tt.held)
			}
			if (err != nil) != (tt.strange != "") || err != nil && !strings.Contains(err.Error(), tt.strange) {
				t.Errorf("got the error %v, want one about %q", err, tt.strange)
			}

			first, last := c.messages[0], c.messages[len(c.messages)-1]
			if first.Offset != 0 || last.Offset != 2 || textOf(first.Extra) != "extra:1" ||
				textOf(last.Extra) != "extra:2" || c.next != 3 {
				t.Errorf("got offsets %d and %d, headers %s and %s, want those of the neighbors",
					first.Offset, last.Offset, textOf(first.Extra), textOf(last.Extra))
			}
		})
	}
}

func TestDecoder_FlagsMessageThatFollowsTableTruncate(t *testing.T) {
	const truncate, message, foreign = "op:t pipeline:shop table:t seq:7 ts:1", ours + "delay:300000", "x:1"
	tests := []struct {
		name          string
		afterTruncate bool // the last message of the chunk before is followed by a truncate
		texts         []string
		want          []bool
		behind        bool // the next chunk begins after a truncate
	}{
		{"none", false, []string{message, foreign, message}, []bool{false, false}, false},
		{"between", false, []string{message, truncate, foreign, message, message}, []bool{false, true, false}, false},
		{"at the end", false, []string{message, truncate}, []bool{false}, true},
		{"at the end of the chunk before", true, []string{foreign, message, message}, []bool{true, false}, false},
		{"of the chunk before, and nothing is held", true, []string{foreign}, nil, true},
		{"with our delay", false, []string{message, truncate + " delay:300000", message}, []bool{false, true}, false},
		{"before what cannot be read", false, []string{truncate, "delay:300000", message}, []bool{true}, false},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			c, d := &messageChunk{}, newDecoder(decodeDelay)
			c.reset(tt.afterTruncate)
			for i, text := range tt.texts {
				// Other tests check the error.
				_ = d.decodeIntoChunk(c, "products", 0, &group.Record{Offset: int64(i), Headers: headersOf(text)})
			}

			var got []bool
			for _, h := range c.messages {
				got = append(got, h.afterTruncate)
			}
			if !slices.Equal(got, tt.want) || c.afterTruncate != tt.behind {
				t.Errorf("got afterTruncate %v for the messages and %t for the chunk, want %v and %t",
					got, c.afterTruncate, tt.want, tt.behind)
			}
		})
	}
}

func TestDueTime_UsesReadTimeIfTimestampIsUnusable(t *testing.T) {
	const delay, seen = 300, 10_000
	tests := []struct {
		name     string
		written  time.Time
		appended bool
		now      clockReading
		at       int64
		is       bool
		newest   int64
	}{
		{"not yet", time.UnixMilli(9_000), true, clockReading{node: 10_000, broker: 9_299}, 9_300, false, 9_000},
		{
			"by the brokers' clock", time.UnixMilli(9_000), true,
			clockReading{node: 10_000, broker: 9_300},
			9_300, true, 9_000,
		},
		{
			"by the node's clock, which is later", time.UnixMilli(9_000), false,
			clockReading{node: 9_299, broker: 20_000},
			9_300, false, 9_000,
		},
		{
			"by the brokers' clock, which is later", time.UnixMilli(9_000), false,
			clockReading{node: 10_000, broker: 9_299},
			9_300, false, 9_000,
		},
		{"by both clocks", time.UnixMilli(9_000), false, clockReading{node: 9_300, broker: 9_300}, 9_300, true, 9_000},
		{
			"in the future, not seen for so long", time.UnixMilli(99_000), false,
			clockReading{node: 10_299, broker: 10_299},
			10_300, false, 99_000,
		},
		{
			"in the future, seen for long", time.UnixMilli(99_000), false,
			clockReading{node: 10_300, broker: 10_300},
			10_300, true, 99_000,
		},
		{
			"at the end of time", time.UnixMilli(math.MaxInt64), false,
			clockReading{node: 10_299, broker: 10_299},
			10_300, false, farFutureTimestamp,
		},
		{
			"at the end of time, by the broker", time.UnixMilli(math.MaxInt64), true,
			clockReading{node: 10_299, broker: 10_299},
			farFutureTimestamp + delay, false, farFutureTimestamp,
		},
		{"without a timestamp", time.Time{}, false, clockReading{node: 10_299, broker: 10_299}, 10_300, false, 0},
		{
			"without a timestamp, seen for long",
			time.Time{},
			false,
			clockReading{node: 10_300, broker: 10_300},
			10_300, true, 0,
		},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			c := &messageChunk{}
			r := group.Record{Written: tt.written, Appended: tt.appended, Headers: headersOf(ours + "delay:300000")}
			if err := newDecoder(decodeDelay).decodeIntoChunk(c, "products", 0, &r); err != nil {
				t.Fatal(err)
			}

			got := c.messages[0].dueTime(seen, delay, tt.now)
			is := c.messages[0].untilDue(seen, delay, tt.now) == 0
			if got.at != tt.at || is != tt.is || c.newest != tt.newest {
				t.Errorf("got due at %d, %t, the newest %d, want %d, %t, %d",
					got.at, is, c.newest, tt.at, tt.is, tt.newest)
			}
		})
	}
}

func FuzzDecode(f *testing.F) {
	f.Add([]byte(ours+"delay:300000"), int64(1), []byte("key"), []byte("value"))
	f.Add([]byte("op:t delay:300000"), int64(-1), []byte(nil), []byte(nil))
	f.Add([]byte("delay:300000 delay:300000 delayed:1"), int64(math.MaxInt64), []byte(nil), []byte(nil))
	d := newDecoder(decodeDelay)

	f.Fuzz(func(t *testing.T, text []byte, written int64, key, value []byte) {
		var headers []group.Header
		for field := range bytes.SplitSeq(text, []byte(" ")) {
			name, value, _ := bytes.Cut(field, []byte(":"))
			headers = append(headers, group.Header{Name: name, Value: value})
		}

		c := &messageChunk{}
		r := group.Record{Offset: 7, Key: key, Value: value, Headers: headers}
		if written >= 0 {
			r.Written = time.UnixMilli(written)
		}

		err := d.decodeIntoChunk(c, "products", 0, &r)
		carries := slices.ContainsFunc(headers, func(h group.Header) bool {
			return string(h.Name) == "delay" && string(h.Value) == "300000"
		})
		if len(c.messages) > 0 && (!carries || err != nil) || len(c.messages) > 1 || c.next != 8 {
			t.Fatalf("got %d messages, error %v, from %q, want none that does not carry our delay",
				len(c.messages), err, text)
		}
		if len(c.messages) == 0 {
			return
		}

		h := &c.messages[0]
		at := h.dueTime(1000, 300_000, clockReading{})
		if is := h.untilDue(1000, 300_000, clockReading{}) == 0; is || at.at < 0 {
			t.Fatalf("got it due at %d, %t, at the beginning of time, want later", at.at, is)
		}

		delayMessage, _ := h.AppendHeaders(nil, nil)
		again := make([]group.Header, len(delayMessage))
		for i, one := range delayMessage {
			again[i] = group.Header{Name: []byte(one.Key), Value: one.Value}
		}
		if err := d.decodeIntoChunk(c, "products", 0, &group.Record{Headers: again}); err != nil ||
			len(c.messages) != 1 || h.Op == kafkasync.Truncated {
			t.Fatalf("got %d messages, error %v, from the delay message %s, want it skipped",
				len(c.messages), err, textOf(delayMessage))
		}
	})
}

package kafkasync

import (
	"bytes"
	"fmt"
	"math"
	"strconv"
	"time"
)

// Op says what happened to a row. Its value is the text of the header "op".
type Op byte

// The operations of a message.
const (
	Created   Op = 'c'
	Updated   Op = 'u'
	Deleted   Op = 'd'
	Truncated Op = 't' // all rows of the table; the message has no key
	Refreshed Op = 'r' // sent by a backfill; the row has not changed
)

// String returns the operation as the header "op" shows it.
func (o Op) String() string { return string(rune(o)) }

// maxSeq is the largest integer that JavaScript, and many JSON readers, represent exactly.
const maxSeq = 1<<53 - 1

// Message says that one row changed. Key and Value contain only the columns that the table's rule
// in the config file names, by default the primary key.
//
// Two messages are about the same row if their Pipeline, Table, Key and Value are equal. The newer
// message is the one with the higher Seq, regardless of the Kafka offsets.
type Message struct {
	Topic     string
	Partition int32 // set when the message is read; publishing ignores it
	Offset    int64 // set when the message is read; publishing ignores it

	Key   []byte // the primary key as text; nil for Truncated
	Value []byte // compact JSON; nil for a tombstone

	Op Op
	// Dropped is set on a truncate whose table was dropped, so that no row can be loaded from it.
	Dropped bool
	// Xid is the Postgres transaction id, which lets a consumer wait until the row is visible; 0 if
	// there is none.
	Xid       uint32
	Pipeline  string    // Seq is comparable only within one pipeline
	Table     string    // as the source names it, "public.products"
	Seq       int64     // grows with every message of the pipeline, below 2^53
	Committed time.Time // commit time, millisecond precision; on MariaDB, it may be too early
	// Pos is the transaction's position in the WAL or binlog, for consumers that wait for a
	// replica; "" if unknown.
	Pos string
	// Delay is the time after which kafkasync sends this message a second time; 0 if it does not.
	// The second copy is called the delay message. It lets a consumer that loaded an outdated row
	// load the row again.
	Delay   time.Duration
	Delayed time.Duration // on a delay message: the delay that has passed; else 0

	// Sweep lets consumers purge rows that were deleted without a message. It is set only on the
	// last message of a backfill (snapshot) of a whole table, and holds the Seq at which the
	// backfill started. Every existing row was sent with a higher Seq. If a consumer still holds a
	// row with a Seq below Sweep, the row may have been deleted from the database. The consumer
	// should check such rows.
	Sweep int64
	// For names the consumer that a backfill is meant for; all others skip the message. "" means
	// all consumers.
	For string
	// Routine is set on the messages of a routine repair, including its sweep. Such a backfill
	// follows a partition that has left its table, or a cascade that was not followed.
	Routine bool
	// Installation is the random id of the kafkasync installation that has published the message.
	// It is "" with the embedded broker, and in messages from before v0.13.0.
	Installation string
	// Changes has the old and the new value of each tracked column that has changed, as compact
	// JSON: {"state":["open","paid"]}. It is nil if there is nothing to report, which never means
	// that the message can be skipped. A message with Changes is never merged with another.
	Changes []byte
	// Ordinal tells equal changes of one row in one transaction apart. It is 0 in the first.
	Ordinal uint32
	// MergedDelay is set if the Go library has merged this message with its delay message, whose
	// version it then has.
	MergedDelay bool

	// Extra holds the headers that this release does not know, which a newer release may have
	// written. They follow the known headers. Code that republishes a message must keep them.
	Extra []Header
}

// Header is one header of a Kafka record.
type Header struct {
	Key   string
	Value []byte
}

// AppendHeaders appends the message's headers to dst and their values to buf, and returns both
// slices. The headers that all messages of a transaction share come first, then "seq", then Extra.
// The headers point into buf, so the caller must not reuse buf while they are in use.
func (m *Message) AppendHeaders(dst []Header, buf []byte) ([]Header, []byte) {
	add := func(key string, extended []byte) { // buf with the header's value appended
		// The slice has no spare capacity, so that an append to it cannot overwrite the next value.
		dst = append(dst, Header{key, extended[len(buf):len(extended):len(extended)]})
		buf = extended
	}

	add("op", append(buf, byte(m.Op)))
	add("pipeline", append(buf, m.Pipeline...))
	add("table", append(buf, m.Table...))
	add("ts", strconv.AppendInt(buf, m.Committed.UnixMilli(), 10))

	if m.Installation != "" {
		add("installation", append(buf, m.Installation...))
	}
	if m.Pos != "" {
		add("pos", append(buf, m.Pos...))
	}
	if m.Xid != 0 {
		add("xid", strconv.AppendUint(buf, uint64(m.Xid), 10))
	}
	if m.Delayed != 0 {
		add("delayed", strconv.AppendInt(buf, m.Delayed.Milliseconds(), 10))
	} else if m.Delay != 0 {
		add("delay", strconv.AppendInt(buf, m.Delay.Milliseconds(), 10))
	}
	if m.For != "" {
		add("for", append(buf, m.For...))
	}
	if m.Routine {
		add("routine", append(buf, '1'))
	}
	if m.Sweep != 0 {
		add("sweep", strconv.AppendInt(buf, m.Sweep, 10))
	}
	if m.Dropped {
		add("dropped", append(buf, '1'))
	}
	if m.Changes != nil {
		add("changes", append(buf, m.Changes...))
	}
	if m.Ordinal != 0 {
		add("ordinal", strconv.AppendUint(buf, uint64(m.Ordinal), 10))
	}
	if m.MergedDelay {
		add("merged-delay", append(buf, '1'))
	}

	add("seq", strconv.AppendInt(buf, m.Seq, 10))
	return append(dst, m.Extra...), buf
}

// SetHeader parses a Kafka record header into the corresponding field of m. It ignores unknown
// headers, so that the format can grow. A known header with an invalid value is an error.
func (m *Message) SetHeader(key string, value []byte) error {
	switch key {
	case "op":
		return m.setOpFromHeader(value)
	case "pipeline":
		m.Pipeline = string(value)
	case "table":
		m.Table = string(value)
	case "installation":
		m.Installation = string(value)
	case "pos":
		m.Pos = string(value)
	case "dropped":
		m.Dropped = true
	case "changes":
		m.Changes = bytes.Clone(value)
	case "merged-delay":
		m.MergedDelay = true
	case "for":
		m.For = string(value)
	case "seq", "ts", "delay", "delayed", "sweep", "xid", "routine", "ordinal":
		return m.setNumericHeader(key, value)
	}
	return nil
}

func (m *Message) setOpFromHeader(value []byte) error {
	if len(value) == 1 {
		switch op := Op(value[0]); op {
		case Created, Updated, Deleted, Truncated, Refreshed:
			m.Op = op
			return nil
		}
	}
	return fmt.Errorf("header op has the invalid value %q: expected one of c, u, d, t, r", value)
}

func (m *Message) setNumericHeader(key string, value []byte) error {
	maxValue := int64(maxSeq)
	switch key {
	case "delay", "delayed":
		maxValue = math.MaxInt64 / int64(time.Millisecond)
	case "xid", "ordinal":
		maxValue = math.MaxUint32
	case "routine":
		maxValue = 1
	}

	n, ok := parseDigits(value)
	if !ok || n > maxValue {
		return fmt.Errorf("header %s has the invalid value %q: expected a whole number from 0 to %d", key, value, maxValue)
	}

	switch key {
	case "seq":
		m.Seq = n
	case "sweep":
		m.Sweep = n
	case "routine":
		m.Routine = n == 1
	case "xid":
		m.Xid = uint32(n)
	case "ordinal":
		m.Ordinal = uint32(n)
	case "ts":
		m.Committed = time.UnixMilli(n).UTC()
	case "delay":
		m.Delay = time.Duration(n) * time.Millisecond
	case "delayed":
		m.Delayed = time.Duration(n) * time.Millisecond
	}
	return nil
}

// parseDigits parses a whole number of at most 18 digits, which cannot overflow.
func parseDigits(text []byte) (n int64, ok bool) {
	if len(text) == 0 || len(text) > 18 {
		return 0, false
	}

	for _, c := range text {
		if c < '0' || c > '9' {
			return 0, false
		}
		n = n*10 + int64(c-'0')
	}
	return n, true
}

package pgoutput

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/kafkasync/kafkasync/source"
)

// inStream adds the id of a subtransaction to a message, as the server does in a stream.
func inStream(id uint32, m []byte) []byte { return message(m[:1], id, m[1:]) }

func streamStart(id uint32) []byte { return message('S', id, byte(0)) }

var streamStop = message('E')

func streamCommit(id uint32, end uint64) []byte {
	return message('c', id, byte(0), end-0x30, end, uint64(0))
}

// decodeAll decodes messages, and replays the transactions that commit.
func decodeAll(t *testing.T, d *Decoder, b *source.Batch, messages ...[]byte) error {
	t.Helper()
	for _, m := range messages {
		if err := d.Decode(t.Context(), b, m); err != nil {
			return err
		}
		for d.IsDecodingBufferedTx() {
			if !d.Open {
				t.Error("got a complete transaction before its last change was read, want an open one")
			}
			if err := d.DecodeNextBufferedMessage(t.Context(), b); err != nil {
				return err
			}
		}
	}
	return nil
}

func formatChanges(b *source.Batch) []string {
	var all []string
	for _, c := range b.Changes {
		all = append(all,
			strings.TrimSpace(fmt.Sprintf("%s %s %s|%s", c.Place, c.Op, formatValues(c.New), formatValues(c.Old))))
	}
	return all
}

func insertOf(id string) []byte { return message('I', uint32(7), 'N', tuple(id, "a", "1.5")) }

// The rows of a savepoint become visible with their transaction.
func TestStreamed_ChangeHasTopLevelXid(t *testing.T) {
	d := newDecoder(primaryKeySelector{}, "id")
	described := products('d', 1, 0, 0)
	defer d.Close()
	var b source.Batch

	err := decodeAll(t, d, &b, streamStart(10), inStream(11, described), inStream(11, insertOf("1")), streamStop,
		begin, described, insertOf("2"),
		message('C', byte(0), uint64(0x16B3748), uint64(0x16B3778), uint64(0)), streamCommit(10, 0x2000030))
	if err != nil || len(b.Changes) != 2 || b.Changes[0].Xid != 1 || b.Changes[1].Xid != 10 {
		t.Errorf("got %+v and %v, want changes of the transactions 1 and 10", b.Changes, err)
	}
}

func TestStreamed_DeliversBufferedRowsAtCommit(t *testing.T) {
	described := products('d', 1, 0, 0)
	row := func(of, sub uint32, ids ...string) [][]byte {
		all := [][]byte{streamStart(of), inStream(sub, described)}
		for _, id := range ids {
			all = append(all, inStream(sub, insertOf(id)))
		}
		return append(all, streamStop)
	}

	for _, c := range []struct {
		name     string
		messages [][]byte
		want     []string
	}{
		{"two at once, and an ordinary one", slices.Concat(row(10, 10, "1"), row(20, 20, "2"), [][]byte{
			begin, described, insertOf("3"), message('C', byte(0), uint64(0x16B3748), uint64(0x16B3778), uint64(0)),
			streamCommit(20, 0x2000030), streamCommit(10, 0x3000030),
		}), []string{"0/16B3748 c 3:3|", "0/2000000 c 3:2|", "0/3000000 c 3:1|"}},
		{"rolled back", slices.Concat(row(10, 10, "1"), [][]byte{message('A', uint32(10), uint32(10))}), nil},
		{"a savepoint rolled back, with those inside it", slices.Concat(row(10, 10, "1"), row(10, 11, "2"), row(10, 12, "3"), row(10, 11, "4"), [][]byte{
			message('A', uint32(10), uint32(12)), message('A', uint32(10), uint32(11)),
		}, row(10, 13, "5"), [][]byte{streamCommit(10, 0x2000030)}), []string{"0/2000000 c 3:1|", "0/2000000 c 3:5|"}},
		{
			"a savepoint of which nothing was sent",
			slices.Concat(row(10, 10, "1"), [][]byte{message('A', uint32(10), uint32(11)), streamCommit(10, 0x2000030)}),
			[]string{"0/2000000 c 3:1|"},
		},
		{"ids that wrap around", slices.Concat(row(1<<32-2, 1<<32-2, "1"), row(1<<32-2, 1<<32-1, "2"), row(1<<32-2, 3, "3"), [][]byte{
			message('A', uint32(1<<32-2), uint32(3)), streamCommit(1<<32-2, 0x2000030),
		}), []string{"0/2000000 c 3:1|", "0/2000000 c 3:2|"}},
		{"without changes", [][]byte{streamCommit(10, 0x2000030)}, nil},
		{
			"its table serves later transactions",
			slices.Concat(row(10, 10, "1"), [][]byte{streamCommit(10, 0x2000030), begin, insertOf("2")}),
			[]string{"0/2000000 c 3:1|", "0/16B3748 c 3:2|"},
		},
		{"every kind of message", [][]byte{
			streamStart(10), message('O', uint64(1), "origin"),
			inStream(10, message('M', byte(0), uint64(1), "kafkasync", uint32(0))),
			inStream(10, message('Y', uint32(20001), "", "int8")), inStream(10, described),
			inStream(10, message('U', uint32(7), 'K', tuple("41", nil, nil), 'N', tuple("42", "\x00", []byte{1}))),
			inStream(10, message('D', uint32(7), 'K', tuple("42", nil, nil))),
			inStream(10, message('T', uint32(1), byte(0), uint32(7))), streamStop, streamCommit(10, 0x2000030),
		}, []string{"0/2000000 u 3:42|3:41", "0/2000000 d |3:42", "0/2000000 t |"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			d := newDecoder(primaryKeySelector{}, "id")
			d.streams.limit = 1
			d.TempDir = t.TempDir() // all blocks but the last one are in a file
			defer d.Close()

			var b source.Batch
			if err := decodeAll(t, d, &b, c.messages...); err != nil {
				t.Fatal(err)
			}

			if got := formatChanges(&b); !slices.Equal(got, c.want) {
				t.Errorf("got %q, want %q", got, c.want)
			}
			if last := c.messages[len(c.messages)-1]; last[0] == 'c' && d.End != 0x2000030 && d.End != 0x3000030 {
				t.Errorf("got the end %s, want that of the last commit", d.End)
			}
			if len(d.streams.running) > 0 {
				t.Errorf("got %d transactions that are still kept, want none", len(d.streams.running))
			}
		})
	}
}

// A Relation message that arrived meanwhile for another transaction supersedes the streamed one.
func TestStreamed_LatestRelationMessageWins(t *testing.T) {
	wide := message('R', uint32(7), "public", "products", 'd', uint16(2), byte(0), "name", uint32(pgtype.TextOID),
		uint32(0), byte(1), "id", uint32(pgtype.Int8OID), uint32(0))
	d := newDecoder(primaryKeySelector{}, "id")
	var b source.Batch

	err := decodeAll(t, d, &b, streamStart(10), inStream(10, products('d', 1, 0, 0)), inStream(10, insertOf("1")),
		streamStop, begin, wide, message('I', uint32(7), 'N', tuple("a", "2")),
		message('C', byte(0), uint64(0x16B3748), uint64(0x16B3778), uint64(0)),
		streamCommit(10, 0x2000030), begin, message('I', uint32(7), 'N', tuple("a", "3")))
	want := []string{"0/16B3748 c 3:2|", "0/2000000 c 3:1|", "0/16B3748 c 3:3|"}
	if err != nil || !slices.Equal(formatChanges(&b), want) {
		t.Errorf("got %q %v, want %q", formatChanges(&b), err, want)
	}
}

// changingSelector wants a column that it did not want when the transaction began.
type changingSelector struct {
	primaryKeySelector
	wanted *[]string
}

func (s changingSelector) WantedColumns(string, []string, []string) ([]string, error) {
	return *s.wanted, nil
}

func TestStreamed_TransactionIsReadAgainIfBufferingFails(t *testing.T) {
	wanted := []string{"id"}
	for _, c := range []struct {
		name   string
		folder string
		change func(d *Decoder)
		want   string
	}{
		{
			"there is no folder", filepath.Join(t.TempDir(), "missing"),
			func(*Decoder) {}, "writing the transaction's changes to a spool file: open ",
		},
		{"a column that was left out", t.TempDir(), func(*Decoder) { wanted = []string{"id", "name"} }, `column "name"`},
		{
			"the file is broken", t.TempDir(), func(d *Decoder) { _ = d.streams.running[10].spool.file.Close() },
			"reading the transaction's changes from a spool file",
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			wanted = []string{"id"}
			var again atomic.Uint64
			d := newDecoder(changingSelector{primaryKeySelector{}, &wanted}, "id")
			d.TempDir = c.folder
			d.Unstreamed = &again
			d.streams.limit = 1
			defer d.Close()

			var b source.Batch
			piece := func(id uint32) error {
				return decodeAll(t, d, &b, streamStart(id), inStream(id, products('d', 1, 0, 0)),
					inStream(id, insertOf("1")), streamStop)
			}

			if err := piece(10); err != nil {
				t.Fatal(err)
			}
			if err := piece(20); err != nil {
				t.Fatal(err)
			}

			if err := decodeAll(t, d, &b, message('A', uint32(20), uint32(20))); err != nil || again.Load() != 0 {
				t.Fatalf("after the other transaction's rollback: got %v and streaming off up to %d, want neither",
					err, again.Load())
			}

			c.change(d)
			err := decodeAll(t, d, &b, streamCommit(10, 0x2000030))
			if err == nil || !strings.Contains(err.Error(), c.want) || again.Load() != 0x2000030 || d.End != 0 {
				t.Errorf("got %v, streaming off up to %s, and the position %s, want an error with %q, the end of the transaction, and 0/0",
					err, pglogrepl.LSN(again.Load()), d.End, c.want)
			}
		})
	}
}

func TestLargeUncommittedTransaction_SpillsToFileToStayWithinMemoryLimit(t *testing.T) {
	d := newDecoder(primaryKeySelector{}, "id")
	d.TempDir = t.TempDir()
	d.streams.limit = blockSize
	defer d.Close()
	var b source.Batch

	row := inStream(10, message('U', uint32(7), 'N', tuple(message(uint64(1234567890)), strings.Repeat("x", 300), "1.5")))
	if err := decodeAll(t, d, &b, streamStart(10), inStream(10, products('d', 1, 0, 0))); err != nil {
		t.Fatal(err)
	}

	const rows = 250_000
	for range rows {
		if err := d.Decode(t.Context(), &b, row); err != nil {
			t.Fatal(err)
		}
		if held := d.streams.running[10].spool.memoryBytes; held > blockSize {
			t.Fatalf("got %d bytes in memory, want at most %d", held, blockSize)
		}
	}
	if d.streams.running[10].spool.file == nil {
		t.Error("got no file, want one")
	}

	if err := d.Decode(t.Context(), &b, streamStop); err != nil {
		t.Fatal(err)
	}
	if err := d.Decode(t.Context(), &b, streamCommit(10, 0x2000030)); err != nil {
		t.Fatal(err)
	}

	got := 0
	left := d.BufferedBytesLeft()
	replay := func() {
		b.Reset()
		for len(b.Changes) < 1000 && d.IsDecodingBufferedTx() {
			if err := d.DecodeNextBufferedMessage(t.Context(), &b); err != nil {
				t.Fatal(err)
			}
		}
		got += len(b.Changes)
		if now := d.BufferedBytesLeft(); now >= left && left > 0 {
			t.Fatalf("got %d bytes left after %d changes, and %d before them, want less", now, got, left)
		}
		left = d.BufferedBytesLeft()
	}

	for range 3 {
		replay() // grows the batch's memory before the measurement
	}
	if allocs := testing.AllocsPerRun(100, replay); allocs > 2 {
		t.Errorf("got %v allocations for 1000 rows, want at most 2", allocs)
	}

	for d.IsDecodingBufferedTx() {
		replay()
	}
	if got != rows {
		t.Errorf("got %d changes, want %d", got, rows)
	}
}

func FuzzStream(f *testing.F) {
	f.Add(products('d', 1, 1, 0))
	f.Add(message('U', uint32(7), 'O', tuple("41", nil, "\x00"), 'N', tuple("42", "a", "1")))
	f.Add(message('D', uint32(7), 'K', tuple([]byte{0, 0, 0, 0, 0, 0, 0, 42}, nil, nil)))
	f.Add(message('T', uint32(1<<30), byte(1), uint32(7)))
	f.Add(message('R', uint32(7), "public", "products", 'f', uint16(0)))

	f.Fuzz(func(t *testing.T, garbage []byte) {
		if len(garbage) == 0 {
			return
		}

		d := newDecoder(primaryKeySelector{}, "id")
		defer d.Close()
		var b source.Batch
		// An error is allowed, but not a panic, or a row with another number of columns.
		err := decodeAll(t, d, &b, streamStart(10), inStream(10, products('d', 1, 0, 0)), inStream(11, garbage),
			inStream(10, insertOf("1")), streamStop, streamCommit(10, 0x2000030))
		for _, c := range b.Changes {
			if err == nil && c.New != nil && len(c.New) != len(c.Table.Columns) {
				t.Errorf("got a row of %d columns, want %d", len(c.New), len(c.Table.Columns))
			}
		}
	})
}

// keyHistoryCatalog is a catalog that knows the keys that each table has had, the newest first.
type keyHistoryCatalog struct {
	fixedCatalog

	all [][]string
}

func (c keyHistoryCatalog) NewestMatchingPrimaryKey(_ uint32, fits func([]string) bool) []string {
	if i := slices.IndexFunc(c.all, func(key []string) bool { return fits == nil || fits(key) }); i >= 0 {
		return c.all[i]
	}
	return nil
}

// With REPLICA IDENTITY FULL the WAL does not name the key.
func TestDecode_FindsRenamedKeyColumn(t *testing.T) {
	described := products('f', 1, 1, 1)
	for name, messages := range map[string][][]byte{
		"ordinary": {begin, described, insertOf("1")},
		"streamed": {
			streamStart(10), inStream(10, described), inStream(10, insertOf("1")),
			streamStop, streamCommit(10, 0x2000030),
		},
	} {
		d := newDecoder(primaryKeySelector{})
		d.Catalog = keyHistoryCatalog{fixedCatalog{"product_id"}, [][]string{{"product_id"}, {"id"}}}

		var b source.Batch
		if err := decodeAll(t, d, &b, messages...); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if len(b.Changes) != 1 || formatValues(b.Changes[0].New) != "3:1" {
			t.Errorf("%s: got %q, want the id", name, formatChanges(&b))
		}
		d.Close()
	}
}

// After a large transaction has replaced the key, the server has not yet described the first of the
// two partitions again.
func TestStreamed_NewPrimaryKeyAppliesToAllPartitions(t *testing.T) {
	table := func(oid uint32, name, at byte) []byte {
		return message('R', oid, "public", fmt.Sprintf("t%d", oid), 'd', uint16(3), byte(1), "id",
			uint32(pgtype.Int8OID), uint32(0),
			name, "name", uint32(pgtype.TextOID), uint32(0), at, "at", uint32(pgtype.TextOID), uint32(0))
	}

	update := message('U', uint32(7), 'N', tuple("1", "a", "b"))
	d := newDecoder(primaryKeySelector{}, "id", "at")
	d.Catalog = keyHistoryCatalog{fixedCatalog{"id", "at"}, [][]string{{"id", "at"}, {"id", "name"}}}
	defer d.Close()

	var b source.Batch
	err := decodeAll(t, d, &b,
		begin, table(7, 1, 0), table(8, 1, 0), update, table(7, 1, 0), table(9, 1, 0), update,
		message('C', byte(0), uint64(0), uint64(0x20), uint64(0)),
		streamStart(10), inStream(10, table(7, 0, 1)), inStream(10, table(9, 0, 1)), inStream(10, update), streamStop,
		streamCommit(10, 0x2000030), begin, update)
	if err != nil {
		t.Fatal(err)
	}
	if len(b.Changes) != 4 || formatValues(b.Changes[1].New) != "3:1 6:a" || formatValues(b.Changes[3].New) != "3:1 6:b" {
		t.Errorf("got %q, want each row with the key of its time", formatChanges(&b))
	}
}

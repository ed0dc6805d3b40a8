package pgoutput

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/internal/pgoutputtest"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// primaryKeySelector wants the primary key of every table, and nothing of "public.skipped".
type primaryKeySelector struct {
	sourcetest.Columns

	extra []string
}

func (primaryKeySelector) Captures(table string) bool { return table != "public.skipped" }

func (s primaryKeySelector) WantedColumns(table string, _, primaryKey []string) ([]string, error) {
	if len(primaryKey) == 0 {
		return nil, fmt.Errorf("%s has no key", table)
	}
	return append(slices.Clone(primaryKey), s.extra...), nil
}

// fixedCatalog returns the same primary key for every table.
type fixedCatalog []string

func (c fixedCatalog) Describe(context.Context, uint32) (source.Definition, error) {
	return source.Definition{PrimaryKey: c}, nil
}

func (fixedCatalog) BinaryEqualsText(context.Context, uint32) (bool, error)        { return false, nil }
func (fixedCatalog) NewestMatchingPrimaryKey(uint32, func([]string) bool) []string { return nil }

func newDecoder(selector source.Selector, key ...string) *Decoder {
	return &Decoder{Selector: selector, Catalog: fixedCatalog(key)}
}

var message, tuple = pgoutputtest.Message, pgoutputtest.Tuple

func products(identity rune, flags ...byte) []byte {
	return message('R', uint32(7), "public", "products", identity, uint16(3),
		flags[0], "id", uint32(pgtype.Int8OID), uint32(0),
		flags[1], "name", uint32(pgtype.TextOID), uint32(0),
		flags[2], "price", uint32(pgtype.NumericOID), uint32(0))
}

var begin = message('B', uint64(0x16B3748), uint64(0), uint32(1))

func formatValues(values []source.Value) string {
	var parts []string
	for _, v := range values {
		parts = append(parts, fmt.Sprintf("%d:%s", v.Kind, v.Bytes))
	}
	return strings.Join(parts, " ")
}

func TestDecode_ReturnsWantedColumns(t *testing.T) {
	for _, c := range []struct {
		name     string
		selector source.Selector
		relation []byte
		row      []byte
		op       kafkasync.Op
		new, old string
	}{
		{
			"insert",
			primaryKeySelector{},
			products('d', 1, 0, 0),
			message('I', uint32(7), 'N', tuple("42", "a", "1.5")), 'c', "3:42", "",
		},
		{
			"update",
			primaryKeySelector{},
			products('d', 1, 0, 0),
			message('U', uint32(7), 'N', tuple("42", "a", "1.5")), 'u', "3:42", "",
		},
		{
			"update of the key",
			primaryKeySelector{},
			products('d', 1, 0, 0),
			message('U', uint32(7), 'K', tuple("41", nil, nil), 'N', tuple("42", "a", "1")), 'u', "3:42", "3:41",
		},
		{
			"delete",
			primaryKeySelector{},
			products('d', 1, 0, 0),
			message('D', uint32(7), 'K', tuple("42", nil, nil)), 'd', "", "3:42",
		},
		{
			"what a key tuple does not hold is absent, not null",
			primaryKeySelector{extra: []string{"name"}},
			products('d', 1, 0, 0), message('D', uint32(7), 'K', tuple("42", nil, nil)), 'd', "", "3:42 0:",
		},
		{
			"a full row holds nulls",
			primaryKeySelector{extra: []string{"name"}},
			products('f', 1, 1, 1),
			message('D', uint32(7), 'O', tuple("42", nil, nil)), 'd', "", "3:42 1:",
		},
		{
			"unchanged TOAST is absent",
			primaryKeySelector{extra: []string{"name"}},
			products('d', 1, 0, 0),
			message('U', uint32(7), 'N', tuple("42", "\x00", nil)), 'u', "3:42 0:", "",
		},
		{"truncate", primaryKeySelector{}, products('d', 1, 0, 0), message('T', uint32(1), byte(0), uint32(7)), 't', "", ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			d := newDecoder(c.selector, "id")
			var b source.Batch
			for _, m := range [][]byte{begin, c.relation, c.row} {
				if err := d.Decode(t.Context(), &b, m); err != nil {
					t.Fatal(err)
				}
			}

			if len(b.Changes) != 1 {
				t.Fatalf("got %d changes, want 1", len(b.Changes))
			}
			got := b.Changes[0]
			if got.Op != c.op || formatValues(got.New) != c.new || formatValues(got.Old) != c.old ||
				got.Table.Name != "public.products" || got.Place != "0/16B3748" {
				t.Errorf("got %s %q %q of %s at %s, want %s %q %q",
					got.Op, formatValues(got.New), formatValues(got.Old),
					got.Table.Name, got.Place, c.op, c.new, c.old)
			}
		})
	}
}

func TestDecode_CompositeKeyIsInKeyOrder(t *testing.T) {
	d := newDecoder(primaryKeySelector{}, "name", "id")
	var b source.Batch
	for _, m := range [][]byte{begin, products('d', 1, 1, 0), message('I', uint32(7), 'N', tuple("42", "a", "1"))} {
		if err := d.Decode(t.Context(), &b, m); err != nil {
			t.Fatal(err)
		}
	}

	if got := formatValues(b.Changes[0].New); got != "6:a 3:42" {
		t.Errorf("got %q, want the name first", got)
	}
}

func TestDecode_ErrorNamesUndecodableInput(t *testing.T) {
	for _, c := range []struct {
		name     string
		key      []string
		selector source.Selector
		messages [][]byte
		want     string
	}{
		{"a key of another time", []string{"id", "price"}, primaryKeySelector{}, [][]byte{
			begin, products('d', 1, 1, 0), message('I', uint32(7), 'N', tuple("42", "a", "1")),
		}, "written " +
			"under an earlier primary key (columns id, name)"},
		{
			"no key", nil,
			primaryKeySelector{},
			[][]byte{begin, products('d', 0, 0, 0), message('I', uint32(7), 'N', tuple("42", "a", "1"))},
			"public.products has no key",
		},
		{
			"a row of an unknown table", nil,
			primaryKeySelector{},
			[][]byte{begin, message('I', uint32(9), 'N', tuple("1"))},
			"table OID 9, which has no Relation message",
		},
		{
			"a row outside of a transaction",
			[]string{"id"},
			primaryKeySelector{},
			[][]byte{products('d', 1, 0, 0), message('I', uint32(7), 'N', tuple("1", "a", "1"))},
			"outside of a transaction",
		},
		{"a message cut short", nil, primaryKeySelector{}, [][]byte{begin[:9]}, "is truncated"},
		{
			"a row of another width",
			[]string{"id"},
			primaryKeySelector{},
			[][]byte{begin, products('d', 1, 0, 0), message('I', uint32(7), 'N', tuple("1"))},
			"has 1 columns, but the Relation message has 3",
		},
		{"an unknown message", nil, primaryKeySelector{}, [][]byte{message('Z')}, `unknown message type 'Z'`},
	} {
		t.Run(c.name, func(t *testing.T) {
			d := newDecoder(c.selector, c.key...)
			var b source.Batch
			var err error
			for _, m := range c.messages {
				if err = d.Decode(t.Context(), &b, m); err != nil {
					break
				}
			}

			if err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("got error %v, want one with %q", err, c.want)
			}
		})
	}
}

func TestDecode_MixesTextAndBinaryValues(t *testing.T) {
	d := newDecoder(primaryKeySelector{extra: []string{"name", "price"}}, "id")
	var b source.Batch
	for _, m := range [][]byte{
		begin, products('d', 1, 0, 0),
		message('I', uint32(7), 'N', tuple("42", []byte("a"), "1.5")),
		message('I', uint32(7), 'N',
			tuple([]byte{0, 0, 0, 0, 0, 0, 0, 42}, "a", []byte{0, 2, 0, 0, 0, 0, 0, 1, 0, 1, 0x13, 0x88})),
	} {
		if err := d.Decode(t.Context(), &b, m); err != nil {
			t.Fatal(err)
		}
	}

	if len(b.Changes) != 2 {
		t.Fatalf("got %d changes, want 2", len(b.Changes))
	}
	for _, c := range b.Changes {
		if got, want := formatValues(c.New), "3:42 6:a 6:1.5"; got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestDecode_DomainUsesBaseTypeFromWAL(t *testing.T) {
	for _, c := range []struct{ schema, name, text, want string }{
		{"", "int8", "7", "3:7"},
		{"", "bytea", `\x07`, "7:\a"},
		{"", "tsvector", "'a'", "6:'a'"},
		{"public", "int8", "7", "6:7"}, // a user-defined type with the name of a built-in one
	} {
		d := newDecoder(primaryKeySelector{}, "id")
		var b source.Batch
		for _, m := range [][]byte{
			begin, message('Y', uint32(20001), c.schema, c.name),
			message('R', uint32(8), "public", "t", 'd', uint16(1), byte(1), "id", uint32(20001), uint32(0)),
			message('I', uint32(8), 'N', tuple(c.text)),
		} {
			if err := d.Decode(t.Context(), &b, m); err != nil {
				t.Fatal(err)
			}
		}

		if got := formatValues(b.Changes[0].New); got != c.want {
			t.Errorf("a domain over %s.%s: got %q, want %q", c.schema, c.name, got, c.want)
		}
	}
}

// commonTypesMessages returns the messages for a table with the most common types, and for one of
// its rows.
func commonTypesMessages(inBinary bool) (relation, row []byte) {
	columns := []struct {
		oid    uint32
		text   string
		binary []byte
	}{
		{pgtype.Int8OID, "1234567890", message(uint64(1234567890))},
		{
			pgtype.UUIDOID, "7f9c24e8-3b12-4fef-91e0-56a2d5a5a5a5",
			message(uint64(0x7f9c24e83b124fef), uint64(0x91e056a2d5a5a5a5)),
		},
		{pgtype.TextOID, "tenant", []byte("tenant")},
		{pgtype.TimestamptzOID, "2026-11-21 10:50:00.12+00", message(uint64(0x0003037e9d0ea0c0))},
		{pgtype.Int4OID, "7", message(uint32(7))},
		{pgtype.BoolOID, "t", []byte{1}},
	}

	relation = message('R', uint32(7), "public", "frequent", 'f', uint16(len(columns)))
	values := make([]any, len(columns))
	for i, c := range columns {
		relation = message(relation, byte(1), fmt.Sprintf("c%d", i), c.oid, uint32(0))
		values[i] = c.text
		if inBinary {
			values[i] = c.binary
		}
	}
	return relation, message('U', uint32(7), 'N', tuple(values...))
}

func TestDecode_DoesNotAllocatePerRow(t *testing.T) {
	for _, inBinary := range []bool{false, true} {
		relation, row := commonTypesMessages(inBinary)
		d := newDecoder(primaryKeySelector{}, "c0", "c1", "c2", "c3", "c4", "c5")
		b := new(source.Batch)

		rows := func() {
			b.Reset()
			for range 1000 {
				if err := d.Decode(t.Context(), b, row); err != nil {
					t.Fatal(err)
				}
			}
		}

		for _, m := range [][]byte{begin, relation} {
			if err := d.Decode(t.Context(), b, m); err != nil {
				t.Fatal(err)
			}
		}

		rows() // grows the batch's memory before the measurement
		rows()
		if got := testing.AllocsPerRun(10, rows); got > 2 {
			t.Errorf("binary %v: got %v allocations for 1000 rows, want at most 2", inBinary, got)
		}
	}
}

func BenchmarkDecode(b *testing.B) {
	wide := strings.Repeat("x", 300)
	for _, bench := range []struct {
		name string
		key  []string
		make func() (relation, row []byte)
	}{
		{"id/text", []string{"id"}, func() (relation, row []byte) {
			return products('d', 1, 0, 0), message('U', uint32(7), 'N', tuple("1234567890", wide, "1.5"))
		}},
		{"id/binary", []string{"id"}, func() (relation, row []byte) {
			return products('d', 1, 0, 0), message('U', uint32(7), 'N', tuple(message(uint64(1234567890)), wide, "1.5"))
		}},
		{
			"six/text",
			[]string{"c0", "c1", "c2", "c3", "c4", "c5"},
			func() (relation, row []byte) { return commonTypesMessages(false) },
		},
		{
			"six/binary",
			[]string{"c0", "c1", "c2", "c3", "c4", "c5"},
			func() (relation, row []byte) { return commonTypesMessages(true) },
		},
	} {
		b.Run(bench.name, func(b *testing.B) {
			relation, row := bench.make()
			d := newDecoder(primaryKeySelector{}, bench.key...)
			var batch source.Batch
			for _, m := range [][]byte{begin, relation} {
				if err := d.Decode(b.Context(), &batch, m); err != nil {
					b.Fatal(err)
				}
			}

			b.ReportAllocs()
			for b.Loop() {
				if len(batch.Changes) >= source.MaxBatchChanges {
					batch.Reset()
				}
				if err := d.Decode(b.Context(), &batch, row); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

func FuzzDecode(f *testing.F) {
	f.Add(begin)
	f.Add(products('d', 1, 1, 0))
	f.Add(message('U', uint32(7), 'O', tuple("41", nil, "\x00"), 'N', tuple("42", "a", "1")))
	f.Add(message('U', uint32(7), 'N', tuple([]byte{0, 0, 0, 0, 0, 0, 0, 42}, []byte("a"), []byte{0})))
	f.Add(message('Y', uint32(20001), "", "int8"))
	f.Add(message('T', uint32(2), byte(1), uint32(7), uint32(7)))
	// This TRUNCATE claims more tables than it contains.
	f.Add(message('T', uint32(1<<30), byte(1), uint32(7)))

	f.Fuzz(func(t *testing.T, garbage []byte) {
		d := newDecoder(primaryKeySelector{}, "id")
		var b source.Batch
		for _, m := range [][]byte{begin, products('d', 1, 0, 0)} {
			if err := d.Decode(t.Context(), &b, m); err != nil {
				t.Fatal(err)
			}
		}

		// An error is allowed, but not a panic, or a row with another number of columns.
		err := d.Decode(t.Context(), &b, garbage)
		for _, c := range b.Changes {
			if err == nil && c.New != nil && len(c.New) != len(c.Table.Columns) {
				t.Errorf("got a row of %d columns, want %d", len(c.New), len(c.Table.Columns))
			}
		}
	})
}

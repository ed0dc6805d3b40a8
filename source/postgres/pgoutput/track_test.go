package pgoutput

import (
	"slices"
	"testing"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/kafkasync/kafkasync/source"
)

type trackingSelector struct{ primaryKeySelector }

func (trackingSelector) TrackedColumns(string) []string { return []string{"price", "gone"} }

func TestDecode_TrackedColumnFollowsIdentityOfEachPartition(t *testing.T) {
	partition := func(oid uint32, identity rune, others byte) []byte {
		return message('R', oid, "public", "products_1", identity, uint16(3),
			byte(1), "id", uint32(pgtype.Int8OID), uint32(0),
			others, "name", uint32(pgtype.TextOID), uint32(0),
			others, "price", uint32(pgtype.NumericOID), uint32(0))
	}

	old := tuple("1", "a", "x")
	old = append(old[:len(old)-len("t....x")], 'n')
	update := message('U', uint32(7), 'K', old, 'N', tuple("1", "a", "5"))

	var b source.Batch
	err := decodeAll(t, newDecoder(trackingSelector{}, "id"), &b,
		begin, products('d', 1, 0, 0), partition(8, 'f', 1), update, partition(9, 'd', 0), update)
	if err != nil {
		t.Fatal(err)
	}
	if len(b.Changes) != 2 {
		t.Fatalf("got %d changes, want 2", len(b.Changes))
	}

	full, narrow := b.Changes[0], b.Changes[1]
	if !slices.Equal(full.Table.Columns, []string{"id", "price"}) || full.Old[1].Kind != source.Null || full.Table.OldUnlogged != nil {
		t.Errorf("with a full partition: got %q of %+v, want an old NULL", formatValues(full.Old), full.Table)
	}
	if narrow.Old[1].Kind != source.Absent || !slices.Equal(narrow.Table.OldUnlogged, []string{"price"}) {
		t.Errorf("with a narrow partition: got %q of %+v, want no old value", formatValues(narrow.Old), narrow.Table)
	}
}

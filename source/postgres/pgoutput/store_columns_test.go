package pgoutput

import (
	"fmt"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/kafkasync/kafkasync/source"
)

// observingSelector wants only the name for messages, and observes the other columns.
type observingSelector struct{ primaryKeySelector }

func (observingSelector) WantedColumns(string, []string, []string) ([]string, error) {
	return []string{"name"}, nil
}

func (observingSelector) Key(string, []string) []string                           { return []string{"name"} }
func (observingSelector) ColumnsReadByStores(_ string, columns []string) []string { return columns }

func TestDecode_ToleratesBadValueInColumnThatOnlyStoreQueriesRead(t *testing.T) {
	// The replica identity lacks the primary key, and the price is no float: a wanted column would
	// stop the pipeline for either.
	relation := message('R', uint32(7), "public", "products", 'i', uint16(3), byte(0), "id", uint32(pgtype.Int8OID),
		uint32(0),
		byte(1), "name", uint32(pgtype.TextOID), uint32(0), byte(0), "price", uint32(pgtype.Float8OID), uint32(0))
	rows := [][]byte{relation, message('U', uint32(7), 'N', tuple("1", "a", "x"))}
	streamed := [][]byte{
		streamStart(10), inStream(10, rows[0]), inStream(10, rows[1]), streamStop, streamCommit(10, 0x2000030),
	}

	for name, messages := range map[string][][]byte{"ordinary": append([][]byte{begin}, rows...), "streamed": streamed} {
		d := newDecoder(observingSelector{})
		d.Catalog = lastKeyCatalog{fixedCatalog{"id"}}

		var b source.Batch
		if err := decodeAll(t, d, &b, messages...); err != nil || len(b.Changes) != 1 {
			t.Fatalf("%s: got %d changes and %v, want one", name, len(b.Changes), err)
		}

		c := b.Changes[0]
		want := fmt.Sprintf("6:a 3:1 %d:x", source.Undecoded)
		if formatValues(c.New) != want || c.Table.Optional != 2 ||
			!slices.Equal(c.Table.OldUnknown, []string{"id", "price"}) {
			t.Errorf("%s: got %q of %+v, want %q, and two optional columns without old values",
				name, formatValues(c.New), c.Table, want)
		}
		d.Close()
	}
}

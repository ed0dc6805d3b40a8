package pgoutput

import (
	"slices"
	"testing"

	"github.com/kafkasync/kafkasync/source"
)

type ignoreNameSelector struct{ primaryKeySelector }

func (ignoreNameSelector) IgnoredColumns(string, []string) []string {
	return []string{"name", "no_such_column"}
}

// lastKeyCatalog is a catalog that remembers the primary key.
type lastKeyCatalog struct{ fixedCatalog }

func (c lastKeyCatalog) NewestMatchingPrimaryKey(uint32, func([]string) bool) []string {
	return c.fixedCatalog
}

// Only the wanted columns of an in-progress transaction are buffered, so the others must be
// compared before buffering.
func TestStreamed_SkipsUpdatesThatChangeOnlyIgnoredColumns(t *testing.T) {
	update := func(id, name, price string) []byte {
		return message('U', uint32(7), 'O', tuple(id, "a", "1"), 'N', tuple(id, name, price))
	}
	rows := [][]byte{
		products('f', 1, 1, 1), update("1", "b", "1"), update("2", "b", "1"),
		update("3", "b", "2"), update("4", "a", "2"), update("5", "b", "1"),
	}

	streamed := [][]byte{streamStart(10)}
	for _, m := range rows {
		streamed = append(streamed, inStream(10, m))
	}
	streamed = append(streamed, streamStop, streamCommit(10, 0x2000030))

	for name, messages := range map[string][][]byte{"ordinary": append([][]byte{begin}, rows...), "streamed": streamed} {
		for _, catalog := range []Catalog{fixedCatalog{"id"}, lastKeyCatalog{fixedCatalog{"id"}}} {
			d := newDecoder(ignoreNameSelector{}, "id")
			d.Catalog = catalog

			var b source.Batch
			if err := decodeAll(t, d, &b, messages...); err != nil {
				t.Fatalf("%s, %T: %v", name, catalog, err)
			}

			var got []string
			for _, c := range b.Changes {
				got = append(got, c.Op.String()+" "+formatValues(c.New))
			}
			if want := []string{"u 3:3", "u 3:4"}; !slices.Equal(got, want) {
				t.Errorf("%s, %T: got %q, want %q", name, catalog, got, want)
			}
			d.Close()
		}
	}
}

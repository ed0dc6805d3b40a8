package route_test

import (
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/source"
)

func TestKeyFormat_ExpandsPlaceholders(t *testing.T) {
	table := &source.Table{Name: "public.a{id}", Columns: []string{"id", "shop"}, PrimaryKey: []string{"id"}}
	row := []source.Value{{Kind: source.BigInt, Bytes: []byte("42")}, {Kind: source.Text, Bytes: []byte(`a"b`)}}
	for format, want := range map[string]string{
		"products#{id}":                      "products#42",
		"{id}":                               "42",
		"{pipeline}.{table}#{shop}/{id}.end": `shop.a{id}#a"b/42.end`,
	} {
		key, err := route.ColumnsInKeyTemplate(format)
		if err != nil {
			t.Fatal(err)
		}
		router, err := route.New("shop", []route.Rule{{
			Match: "public.*", Topic: "events", Key: key, KeyFormat: format,
		}}, route.Encoding{BigintAsString: true})
		if err != nil {
			t.Fatal(err)
		}

		got, err := router.Append(nil, new(route.Buffer), &source.Change{Table: table, Op: kafkasync.Created, New: row})
		if err != nil || len(got) != 1 || string(got[0].Key) != want || string(got[0].Value) != `{"id":"42"}` {
			t.Errorf("%s: got %+v, %v, want the key %s and the usual value", format, got, err, want)
		}
	}
}

package route_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/source"
)

func TestNameRows_BuildsConditionAndMessagesOrRefusesID(t *testing.T) {
	const uuid = "00000000-0000-0000-0000-0000000000ff"
	pair := []source.Kind{source.Text, source.BigInt}

	for _, tt := range []struct {
		kinds []source.Kind
		enc   route.Encoding
		id    string
		want  string
	}{
		{kinds: []source.Kind{source.Int}, id: "-7", want: `("a" = (-7)) -7 {"a":-7}`},
		{kinds: []source.Kind{source.Text}, id: `x' OR ''='`, want: `("a" = 'x'' OR ''''=''') x' OR ''=' {"a":"x' OR ''='"}`},
		{kinds: []source.Kind{source.Text}, enc: route.Encoding{MySQL: true}, id: `\`, want: "(`a` = '\\\\')"},
		{kinds: []source.Kind{source.Binary}, id: uuid, want: `("a" = '\x000000000000000000000000000000ff') 000000`},
		{kinds: pair, id: `["acme",7]`, want: `("a" = 'acme' AND "b" = 7) ["acme",7] {"a":"acme","b":7}`},
		{kinds: pair, enc: route.Encoding{BigintAsString: true}, id: `["acme",7]`, want: `["acme","7"] {"a":"acme","b":"7"}`},

		{kinds: []source.Kind{source.Int}, id: "1 OR true", want: "is not an id of public.t"},
		{kinds: []source.Kind{source.Int}, id: "3000000000", want: "out of range"},
		{kinds: []source.Kind{source.Int}, enc: route.Encoding{MySQL: true}, id: "3000000000", want: `{"a":3000000000}`},
		{kinds: pair, id: "7", want: "a JSON array without spaces, with the values of the columns a, b"},
	} {
		router, err := route.New("shop", []route.Rule{{Match: "public.t"}}, tt.enc)
		if err != nil {
			t.Fatal(err)
		}

		columns := []string{"a", "b"}[:len(tt.kinds)]
		sample := source.Change{Table: &source.Table{Name: "public.t", Columns: columns, PrimaryKey: columns}}
		for _, kind := range tt.kinds {
			sample.New = append(sample.New, source.Value{Kind: kind})
		}

		named, err := router.NameRows(&sample, []string{tt.id})
		got := fmt.Sprint(err)
		if err == nil {
			got = fmt.Sprintf("%s %s %s", named.Where, named.Missing[0].Key, named.Missing[0].Value)
		}
		if !strings.Contains(got, tt.want) || err != nil && kafkasync.ClassOf(err) != kafkasync.Stop {
			t.Errorf("%s: got %s, want %s", tt.id, got, tt.want)
		}
	}
}

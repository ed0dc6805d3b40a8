package querytext_test

import (
	"cmp"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/source/querytext"
)

func TestOnlyWhatAlwaysHoldsIsAnEquality(t *testing.T) {
	postgres, mysql := querytext.Postgres(), querytext.MySQL()
	for _, tt := range []struct {
		sql        querytext.Dialect
		text, want string
	}{
		{postgres, `((v.product_id = p.id) AND (v.stock > 0) AND (v.kind = 'a) OR ('::text))`, `v|product_id=p|id v|kind='a) OR ('`},
		{postgres, `(("My ""v""".shop)::text = (p."or")::text)`, `My "v"|shop=p|or`},
		{postgres, `(p.shop_id = '5'::bigint)`, `p|shop_id='5'`},
		{postgres, `((a.id = p.x) OR (a.id = p.y))`, ``},
		{postgres, `(NOT (a.id = p.x))`, ``},
		{postgres, `((p.created)::date = d.day)`, ``},
		{postgres, `(lower(a.name) = p.name)`, ``},
		{postgres, `(a.id = ANY (p.ids))`, ``},
		{postgres, `(a.id >= p.id)`, ``},
		{mysql, "/* select#2 */ `shop`.`v`.`sku` = 'it\\'s or' and <cache>(`p`.`id`) = `v`.`a``b`", "shop|v|sku='it\\'s or' p|id=v|a`b"},
		{mysql, "`a`.`x` = `p`.`x` and `a`.`y` = 1 or `a`.`z`", ``},
		{mysql, "case when `a`.`x` and `a`.`y` = `p`.`y` and `a`.`z` then 0 else 1 end", ``},
		{mysql, "`a`.`x` = `p`.`x` + 1", ``},
		{mysql, "((`a`.`x` = `p`.`x`", `a|x=p|x`}, // cut off
	} {
		var got []string
		for _, pair := range querytext.Equalities(tt.sql.Split(tt.text)) {
			got = append(got, cmp.Or(strings.Join(pair[0].Path, "|"), pair[0].Text)+"="+cmp.Or(strings.Join(pair[1].Path, "|"), pair[1].Text))
		}
		if strings.Join(got, " ") != tt.want {
			t.Errorf("%s: got %q, want %q", tt.text, got, tt.want)
		}
	}
}

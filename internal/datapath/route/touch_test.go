package route_test

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/source"
)

// described returns the definition of a table whose columns are given as name:form.
func described(primaryKey string, columns ...string) source.Description {
	d := source.Description{
		Definition: source.Definition{PrimaryKey: strings.Fields(primaryKey)},
		Forms:      map[string]source.TextFormat{},
	}
	for _, c := range columns {
		name, form, _ := strings.Cut(c, ":")
		d.Columns = append(d.Columns, name)
		d.Forms[name] = source.TextFormat(form)
	}
	return d
}

// touchedBy returns what the changes touch: messages as "op key value", and queries as "table:
// condition".
func touchedBy(t *testing.T, r *route.Router, changes ...*source.Change) []string {
	t.Helper()
	var buf route.Buffer
	var got []string
	for _, c := range changes {
		msgs, err := r.Append(nil, &buf, c)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range msgs {
			if m.Xid != c.Xid {
				t.Errorf("got the xid %d in a message of %s, want %d", m.Xid, m.Table, c.Xid)
			}
			if m.Table != c.Table.Name {
				got = append(got, fmt.Sprintf("%s %s %s", m.Op, m.Key, m.Value))
			}
		}
	}

	for _, l := range r.CombineTouchQueries(&buf.TouchQueries) {
		through := ""
		if l.Through {
			through = " (through)"
		}
		got = append(got, l.Table+": "+l.Where+through)
	}
	return got
}

func touchProduct(id string) route.TouchRule {
	return route.TouchRule{Table: "public.products", Columns: column("id=" + id)}
}

func TestRouter_RepublishesForeignKeyParentWhenChildRowChanges(t *testing.T) {
	r := router(t, route.Rule{Match: "public.variants", Touches: []route.TouchRule{touchProduct("product_id")}},
		route.Rule{Match: "public.*"})
	r.SetTableDefinitions(map[string]source.Description{
		"public.products": described("id", "id:bigint", "name:text"),
		"public.variants": described("id", "id:bigint", "product_id:int"),
	})

	variants := table("variants", "id", "id", "product_id")
	of := func(id, product string) []source.Value { return row(number(id), value(source.Int, product)) }
	null := row(number("1"), source.Value{Kind: source.Null})
	other := func(c *source.Change) *source.Change {
		c.Place = "0/99"
		return c
	}
	unlogged := *variants
	unlogged.LacksOld = true

	tests := []struct {
		name    string
		changes []*source.Change
		want    []string
	}{
		{"created", []*source.Change{change(variants, kafkasync.Created, of("1", "7"), nil)}, []string{`u 7 {"id":7}`}},
		{"deleted", []*source.Change{change(variants, kafkasync.Deleted, nil, of("1", "7"))}, []string{`u 7 {"id":7}`}},
		{
			"updated",
			[]*source.Change{change(variants, kafkasync.Updated, of("1", "7"), of("1", "7"))},
			[]string{`u 7 {"id":7}`},
		},
		{
			"moved to another parent",
			[]*source.Change{change(variants, kafkasync.Updated, of("1", "8"), of("1", "7"))},
			[]string{`u 8 {"id":8}`, `u 7 {"id":7}`},
		},
		{
			"left its parent",
			[]*source.Change{change(variants, kafkasync.Updated, null, of("1", "7"))},
			[]string{`u 7 {"id":7}`},
		},
		{"has no parent", []*source.Change{change(variants, kafkasync.Created, null, nil)}, nil},
		{"only read by a backfill", []*source.Change{change(variants, kafkasync.Refreshed, of("1", "7"), nil)}, nil},
		{"truncated", []*source.Change{change(variants, kafkasync.Truncated, nil, nil)}, []string{"public.products: "}},
		{
			"two of one parent in a transaction",
			[]*source.Change{
				change(variants, kafkasync.Created, of("1", "7"), nil),
				change(variants, kafkasync.Created, of("2", "7"), nil),
			},
			[]string{`u 7 {"id":7}`},
		},
		{
			"two of one parent in two transactions",
			[]*source.Change{
				change(variants, kafkasync.Created, of("1", "7"), nil),
				other(change(variants, kafkasync.Created, of("2", "7"), nil)),
			},
			[]string{`u 7 {"id":7}`, `u 7 {"id":7}`},
		},
		{
			"after its parent in the same transaction",
			[]*source.Change{
				created(table("products", "id", "id"), number("7")),
				change(variants, kafkasync.Created, of("1", "7"), nil),
			},
			nil,
		},
		{
			"deleted, and the log lacks the parent",
			[]*source.Change{change(variants, kafkasync.Deleted, nil, row(number("1"), source.Value{}))},
			[]string{"public.products: "},
		},
		{
			"perhaps moved, and the log lacks the old parent",
			[]*source.Change{change(&unlogged, kafkasync.Updated, of("1", "7"), nil)},
			[]string{`u 7 {"id":7}`, "public.products: "},
		},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			if got := touchedBy(t, r, tt.changes...); !slices.Equal(got, tt.want) {
				t.Errorf("got %q, want %q", got, tt.want)
			}
		})
	}
}

func TestUnchangedRows_AreRepublishedOnlyByPeriodicBackfillOrTouch(t *testing.T) {
	r := router(t,
		route.Rule{Match: "public.variants", Touches: []route.TouchRule{touchProduct("product_id")}},
		route.Rule{Match: "public.prices", Refresh: time.Hour}, route.Rule{Match: "public.*"})
	for table, want := range map[string]bool{
		"public.products": true, "public.prices": true, "public.variants": false, "public.orders": false,
		"other.prices": false,
	} {
		if got := r.RepublishesUnchangedRows(table); got != want {
			t.Errorf("%s: got %t, want %t", table, got, want)
		}
	}
}

func TestTouch_OneChangePublishesRowsOfSeveralParentTables(t *testing.T) {
	touches := []route.TouchRule{touchProduct("product_id"), {Table: "public.shops", Columns: column("id=shop_id")}}
	r := router(t, route.Rule{Match: "public.offers", Touches: touches}, route.Rule{Match: "public.*"})
	r.SetTableDefinitions(map[string]source.Description{
		"public.products": described("id", "id:bigint"),
		"public.shops":    described("id", "id:int"),
		"public.offers":   described("id", "id:bigint", "product_id:int", "shop_id:int"),
	})

	offers := table("offers", "id", "id", "product_id", "shop_id")
	of := func(product, shop string) []source.Value {
		return row(number("1"), value(source.Int, product), value(source.Int, shop))
	}

	got := touchedBy(t, r, change(offers, kafkasync.Updated, of("7", "3"), of("7", "4")))
	if want := []string{`u 7 {"id":7}`, `u 3 {"id":3}`, `u 4 {"id":4}`}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// A transaction may touch any number of rows, so only a bounded number of them is remembered.
func TestTouch_ParentRowMayBePublishedTwiceInVeryLargeTransaction(t *testing.T) {
	r := router(t, route.Rule{Match: "public.variants", Touches: []route.TouchRule{touchProduct("product_id")}},
		route.Rule{Match: "public.*"})
	r.SetTableDefinitions(map[string]source.Description{
		"public.products": described("id", "id:text"),
		"public.variants": described("id", "id:bigint", "product_id:text"),
	})

	variants := table("variants", "id", "id", "product_id")
	const parents = 10_000
	long := strings.Repeat("x", 300)
	var changes []*source.Change
	for i := range parents + 2 {
		// Product 1 is repeated immediately, and at the end.
		product := long + strconv.Itoa(max(1, i%parents))
		changes = append(changes, change(variants, kafkasync.Created, row(number(strconv.Itoa(i)), text(product)), nil))
	}

	times := map[string]int{}
	for _, m := range touchedBy(t, r, changes...) {
		times[m]++
	}

	if first := times[fmt.Sprintf(`u %s1 {"id":"%[1]s1"}`, long)]; len(times) != parents-1 || first != 2 {
		t.Errorf("got messages of %d products, %d of the first, want %d and 2", len(times), first, parents-1)
	}
}

// A touched row gets the same message as an updated one, for each kind of rule.
func TestTouch_ParentGetsSameMessageAsIfItWereUpdated(t *testing.T) {
	lines := &source.Table{
		Name: "public.lines", Columns: []string{"id", "product", "tenant"},
		PrimaryKey: []string{"id"},
	}
	parent := &source.Table{
		Name: "shop.products", Columns: []string{"tenant", "id"},
		PrimaryKey: []string{"tenant", "id"},
	}
	touches := []route.TouchRule{{Table: parent.Name, Columns: column("id=product", "tenant")}}
	for name, rule := range map[string]route.Rule{
		"composite key":   {},
		"renamed payload": {Payload: column("product=id"), Topic: "stock", Delay: time.Minute},
		"key of the rule": {Key: []string{"id"}},
	} {
		t.Run(name, func(t *testing.T) {
			rule.Match = "shop.products"
			r, err := route.New("shop", []route.Rule{rule, {Match: "public.*", Touches: touches}},
				route.Encoding{BigintAsString: true})
			if err != nil {
				t.Fatal(err)
			}
			r.SetTableDefinitions(map[string]source.Description{
				"public.lines":  described("id", "id:bigint", "product:int", "tenant:text"),
				"shop.products": described("tenant id", "id:bigint", "tenant:text"),
			})

			var buf route.Buffer
			deleted := row(number("1"), value(source.Int, "7"), text("acme"))
			got, err := r.Append(nil, &buf, change(lines, kafkasync.Deleted, nil, deleted))
			if err != nil {
				t.Fatal(err)
			}
			var fresh route.Buffer
			want, err := r.Append(nil, &fresh, change(parent, kafkasync.Updated, row(text("acme"), number("7")), nil))
			if err != nil {
				t.Fatal(err)
			}

			if len(got) != 2 || len(want) != 1 || fmt.Sprintf("%+v", got[1]) != fmt.Sprintf("%+v", want[0]) {
				t.Errorf("got %+v, want one message of the child, and then %+v", got, want)
			}
		})
	}
}

func TestTouch_QueriesRowsToRepublishIfChangedRowLacksTheirKeys(t *testing.T) {
	rules := []route.Rule{
		{
			Match:   "public.images",
			Touches: []route.TouchRule{{Table: "public.variants", Columns: column("id=variant_id")}},
		},
		{Match: "public.variants", Touches: []route.TouchRule{touchProduct("product_id")}},
		{
			Match:       "public.categories",
			Touches:     []route.TouchRule{{Table: "public.products", Where: "category = $id AND shop <> $shop"}},
			Unpublished: true,
		},
		{Match: "public.labels", Touches: []route.TouchRule{touchProduct("sku")}},
		{
			Match:   "public.owners",
			Touches: []route.TouchRule{{Table: "public.products", Where: "owner = $id", Changed: []string{"name"}}},
		},
		{Match: "public.*"},
	}
	tables := map[string]source.Description{
		"public.products": described("id", "id:bigint"),
		"public.variants": described("id", "id:bigint", "product_id:bigint"),
		"public.images":   described("id", "id:bigint", "variant_id:bigint"),
		"public.labels":   described("id", "id:bigint", "sku:"),
	}

	char := described("id", "id:bigint", "sku:character(4)")
	char.Padded = []string{"sku"}
	padded := map[string]source.Description{"public.products": described("id", "id:text"), "public.labels": char}
	uuids := map[string]source.Description{
		"public.products": described("id", "id:uuid"),
		"public.labels":   tables["public.labels"],
	}

	images, categories := table("images", "id", "id", "variant_id"), table("categories", "id", "id", "shop")
	labels := table("labels", "id", "id", "sku")
	renamed := func(is, was string) *source.Change {
		return change(table("owners", "id", "id", "name"), kafkasync.Updated, row(number("3"), text(is)),
			row(number("3"), text(was)))
	}

	for name, tt := range map[string]struct {
		mysql     bool
		described map[string]source.Description
		change    *source.Change
		want      []string
	}{
		"a chain": {
			false, tables, created(images, number("1"), number("5")),
			[]string{`u 5 {"id":5}`, `public.variants: ("id" = 5) (through)`},
		},
		"a condition": {
			false, tables, created(categories, number("3"), text(`O'Neill\`)),
			[]string{`public.products: (category = 3 AND shop <> 'O''Neill\')`},
		},
		"a condition of MySQL": {
			true, tables, created(categories, number("-3"), text(`O'Neill\`)),
			[]string{`public.products: (category = (-3) AND shop <> 'O''Neill\\')`},
		},
		"both sides of a changed one": {
			false, tables,
			change(categories, kafkasync.Updated, row(number("3"), text("b")), row(number("3"), text("a"))),
			[]string{
				`public.products: (category = 3 AND shop <> 'a') OR (category = 3 AND shop <> 'b')`,
			},
		},
		"a name that changes": {false, tables, renamed("b", "a"), []string{"public.products: (owner = 3)"}},
		"a name that stays":   {false, tables, renamed("a", "a"), nil},
		"NULL in a condition": {
			false, tables, created(categories, number("3"), source.Value{Kind: source.Null}),
			[]string{"public.products: (category = 3 AND shop <> NULL)"},
		},
		"NULL for a column": {false, tables, created(labels, number("1"), source.Value{Kind: source.Null}), nil},
		"a text for a number": {
			false, tables, created(labels, number("1"), text(" 42")), []string{`public.products: ("id" = 42)`},
		},
		"a numeric for a number": {
			false, tables, created(labels, number("1"), text("5.00")), []string{`public.products: ("id" = 5)`},
		},
		"a text that is no number": {false, tables, created(labels, number("1"), text("about-us")), nil},
		"an empty text":            {false, tables, created(labels, number("1"), text("")), nil},
		"a text for a UUID": {
			false, uuids, created(labels, number("1"), text("{A0EEBC99-9C0B4EF8-BB6D6BB9-BD380A11}")),
			[]string{`public.products: ("id" = 'A0EEBC999C0B4EF8BB6D6BB9BD380A11')`},
		},
		"a text that is no UUID": {false, uuids, created(labels, number("1"), text("a0eebc99")), nil},
		"a value of another form": {
			true, tables, created(labels, number("1"), text("ab")), []string{"public.products: (`id` = 'ab')"},
		},
		"a value that is padded": {
			false, padded, created(labels, number("1"), text("ab  ")), []string{`public.products: ("id" = 'ab')`},
		},
		"a table that was not described": {
			false, nil, created(labels, number("1"), text("ab")), []string{`public.products: ("id" = 'ab')`},
		},
		"all rows, through others": {
			false, tables, change(images, kafkasync.Truncated, nil, nil),
			[]string{"public.products: ", "public.variants: "},
		},
	} {
		t.Run(name, func(t *testing.T) {
			r, err := route.New("shop", rules, route.Encoding{MySQL: tt.mysql})
			if err != nil {
				t.Fatal(err)
			}

			r.SetTableDefinitions(tt.described)
			if got := touchedBy(t, r, tt.change); !slices.Equal(got, tt.want) {
				t.Errorf("got %q, want %q", got, tt.want)
			}
		})
	}
}

// Because of the changed setting, a change to the variant does not touch its product. A change to
// its image must.
func TestTouch_RepublishedParentTriggersQueryForGrandparent(t *testing.T) {
	byName := touchProduct("product_id")
	byName.Changed = []string{"name"}
	r := router(t, route.Rule{
		Match:   "public.images",
		Touches: []route.TouchRule{{Table: "public.variants", Columns: column("id=variant_id")}},
	},
		route.Rule{Match: "public.variants", Touches: []route.TouchRule{byName}}, route.Rule{Match: "public.*"})
	r.SetTableDefinitions(map[string]source.Description{
		"public.images":   described("id", "id:bigint", "variant_id:bigint"),
		"public.products": described("id", "id:bigint"),
		"public.variants": described("id", "id:bigint", "product_id:bigint", "name:text"),
	})

	variant := row(number("5"), number("7"), text("a"))
	got := touchedBy(t, r,
		change(table("variants", "id", "id", "product_id", "name"), kafkasync.Updated, variant, variant),
		created(table("images", "id", "id", "variant_id"), number("1"), number("5")))
	if want := []string{`public.variants: ("id" = 5) (through)`}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestTouch_TooManyWhereConditionsBecomeQueryForWholeTable(t *testing.T) {
	r := router(t, route.Rule{Match: "public.*"})
	var all route.TouchQuerySet
	for i := range 500 {
		all.Add(route.TouchQuery{Table: "public.products", Where: fmt.Sprintf("(id = %d)", i%250)})
	}
	if got := r.CombineTouchQueries(&all); len(got) != 1 || strings.Count(got[0].Where, " OR ") != 249 {
		t.Errorf("got %+v, want one condition of 250 parts", got)
	}

	for i := range 1000 {
		all.Add(route.TouchQuery{Table: "public.products", Where: fmt.Sprintf("(id = %d)", i)})
	}
	if got := r.CombineTouchQueries(&all); len(got) != 1 || got[0].Where != "" {
		t.Errorf("got %+v, want all rows", got)
	}
}

func TestValidateTouchRule_RejectsBadTargetTablesCyclesAndUnsafeSQL(t *testing.T) {
	variants := route.Rule{Match: "public.variants", Touches: []route.TouchRule{touchProduct("product_id")}}
	for want, rules := range map[string][]route.Rule{
		"no table rule captures public.products":       {variants},
		"the rule for public.products sets tombstones": {variants, {Match: "public.products", Tombstones: true}},
		"a cycle that leads from public.products back to public.products": {
			variants,
			{
				Match:   "public.products",
				Touches: []route.TouchRule{{Table: "public.variants", Where: "product_id = $id"}},
			},
		},
		`"products" is not the name of a table`: {{Match: "public.*", Touches: []route.TouchRule{{Table: "products"}}}},
		"public.products has publish: false, so no messages are published for it": {
			variants, {Match: "public.products", Unpublished: true},
		},
		"the where condition has the placeholder $path within quotes": {
			{
				Match:   "public.*",
				Touches: []route.TouchRule{{Table: "public.a", Where: "kind = 'x' AND path LIKE '$path%'"}},
			},
		},
		`the where condition contains the unsupported quoting \'`: {{
			Match: "public.*", Touches: []route.TouchRule{{Table: "public.a", Where: `kind = 'it\'s $kind'`}},
		}},
		"the where condition contains the unsupported quoting $$": {
			{Match: "public.*", Touches: []route.TouchRule{{Table: "public.a", Where: "kind = $$ $kind $$"}}},
		},
		"the where condition contains a comment": {
			{Match: "public.*", Touches: []route.TouchRule{{Table: "public.a", Where: "true -- all"}}},
		},
	} {
		what, fix := route.ValidateTouchRule(rules, rules[0].Touches[0])

		if !strings.Contains(what, want) || fix == "" {
			t.Errorf("got %q with the fix %q, want %q", what, fix, want)
		}
	}
}

// The source leaves out public.products, because shop.products has its topic. A change of a variant
// must not stop the pipeline for it.
func TestTouch_TopicConflictOfParentTableDoesNotStopThePipeline(t *testing.T) {
	for name, claimed := range map[string]bool{"the topic is claimed": true, "the topic is not claimed yet": false} {
		t.Run(name, func(t *testing.T) {
			r := router(t, route.Rule{Match: "*.variants", Touches: []route.TouchRule{touchProduct("product_id")}},
				route.Rule{Match: "*.*"})
			r.SetTableDefinitions(map[string]source.Description{
				"public.products": described("id", "id:bigint"),
				"public.variants": described("id", "id:bigint", "product_id:bigint"),
			})
			if claimed {
				if err := r.ClaimTopic("shop.products"); err != nil {
					t.Fatal(err)
				}
			}

			got := touchedBy(t, r, created(table("variants", "id", "id", "product_id"), number("1"), number("7")))
			if want := []string{`public.products: ("id" = 7)`}; claimed && !slices.Equal(got, want) {
				t.Errorf("got %q, want %q", got, want)
			}

			if err := r.ClaimTopic("shop.products"); err != nil {
				t.Errorf("got %v, want the other table to have the topic", err)
			}
		})
	}
}

func TestRouter_DetectsSchemaChangeWhileTableDefinitionsAreFetched(t *testing.T) {
	r := router(t, route.Rule{Match: "public.variants", Touches: []route.TouchRule{touchProduct("product_id")}},
		route.Rule{Match: "public.*"})
	created := created(table("variants", "id", "id", "product_id"), number("1"), number("7"))

	touchedBy(t, r, created)
	if !r.ReadAndClearSchemaChanged() {
		t.Error("got false for a new table, want true")
	}

	touchedBy(t, r, created)   // uses a new buffer, to which the table is new again
	r.SetTableDefinitions(nil) // these definitions predate that change
	if !r.ReadAndClearSchemaChanged() || r.ReadAndClearSchemaChanged() {
		t.Error("got no single report of the schema change, want true and then false")
	}
}

func TestTouch_UnpublishedJoinTableNeedsNoPrimaryKey(t *testing.T) {
	r := router(t, route.Rule{
		Match: "public.pairs", Unpublished: true, Touches: []route.TouchRule{touchProduct("product_id")},
	}, route.Rule{Match: "public.*"})
	wanted, err := r.WantedColumns("public.pairs", []string{"category_id", "product_id"}, nil)
	if err != nil {
		t.Fatal(err)
	}

	pairs := &source.Table{Name: "public.pairs", Columns: wanted}
	got := touchedBy(t, r, change(pairs, kafkasync.Created, row(number("7")), nil),
		change(pairs, kafkasync.Deleted, nil, row(number("8"))))
	if want := []string{`public.products: ("id" = 7) OR ("id" = 8)`}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestRouter_ListsTouchColumnsAndWhereClauses(t *testing.T) {
	touches := []route.TouchRule{
		{Table: "public.products", Where: "category = $id", Changed: []string{"name"}},
		touchProduct("featured"),
	}
	r := router(t, route.Rule{Match: "public.categories", Touches: touches}, route.Rule{Match: "public.*"})
	if got, want := r.ColumnsNeedingOldValue("public.categories"), []string{"name"}; !slices.Equal(got, want) {
		t.Errorf("got the compared columns %q, want %q", got, want)
	}
	if got, want := r.TouchWhereClauses("public.products"), []string{"category = NULL"}; !slices.Equal(got, want) {
		t.Errorf("got the conditions %q, want %q", got, want)
	}
}

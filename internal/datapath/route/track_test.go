package route_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

var trackingRule = route.Rule{Match: "public.orders", Track: []string{"slug", "state"}}

// changesOf returns the header of each message, and what the router has found unknown.
func changesOf(t *testing.T, r *route.Router, c *source.Change) (headers []string, unknown map[string]route.UnknownChange) {
	t.Helper()
	var buf route.Buffer

	msgs, err := r.Append(nil, &buf, c)
	if err != nil {
		t.Fatal(err)
	}
	return slicesx.Map(msgs, func(m kafkasync.Message) string { return string(m.Changes) }), buf.Unknown
}

func TestTrack_ReportsWhatIsKnownAndNotesTheRest(t *testing.T) {
	orders := table("orders", "id", "id", "slug", "state")
	narrow, lossy := new(*orders), new(*orders)
	narrow.OldUnlogged = []string{"slug"}
	lossy.Lossy = []string{"slug"}

	one, two, a, b := number("1"), number("2"), text("a"), text("b")
	open, paid := text("open"), text("paid")
	absent, null, raw := source.Value{}, source.Value{Kind: source.Null}, value(source.Undecoded, "\x01")
	huge := text(strings.Repeat("x", route.MaxTrackedValueBytes+1))
	atLimit := text(strings.Repeat("x", route.MaxTrackedValueBytes))
	escaped := text(strings.Repeat("\x01", route.MaxTrackedValueBytes))

	update := func(of *source.Table, was, is []source.Value) *source.Change {
		return change(of, kafkasync.Updated, is, was)
	}
	pay := func(was, is source.Value) *source.Change {
		return update(orders, row(one, was, open), row(one, is, paid))
	}
	with := func(c *source.Change, edit func(*source.Change)) *source.Change {
		edit(c)
		return c
	}
	asHistory := func(c *source.Change) { c.History = true }

	const (
		payment  = `{"state":["open","paid"]}`
		creation = `{"slug":[null,"a"],"state":[null,"open"]}`
		deletion = `{"slug":["a",null],"state":["open",null]}`
		noValue  = `"slug" has a change whose old or new value is not in`
	)

	for name, c := range map[string]struct {
		change  *source.Change
		want    []string
		unknown string
	}{
		"an insert":             {created(orders, one, a, open), []string{creation}, ""},
		"an insert of NULL":     {created(orders, one, null, null), []string{""}, ""},
		"a delete":              {change(orders, kafkasync.Deleted, nil, row(one, a, open)), []string{deletion}, ""},
		"one column":            {pay(a, a), []string{payment}, ""},
		"two columns":           {pay(null, text(`"`)), []string{`{"slug":[null,"\""],"state":["open","paid"]}`}, ""},
		"another column":        {update(orders, row(one, a, open), row(one, a, open)), []string{""}, ""},
		"no old row is needed":  {update(orders, nil, row(one, a, open)), []string{""}, ""},
		"an unchanged TOAST":    {pay(huge, absent), []string{payment}, ""},
		"a changed key":         {update(orders, row(one, a, open), row(two, absent, open)), []string{deletion, creation}, ""},
		"a backfill":            {change(orders, kafkasync.Refreshed, row(one, a, open), nil), []string{""}, ""},
		"a truncate":            {change(orders, kafkasync.Truncated, nil, nil), []string{""}, ""},
		"the same unread bytes": {pay(raw, raw), []string{payment}, ""},
		"a value at the limit":  {created(orders, one, atLimit, null), []string{`{"slug":[null,"` + string(atLimit.Bytes) + `"]}`}, ""},

		"no old row":              {update(narrow, nil, row(one, a, open)), []string{""}, noValue},
		"no old value":            {pay(absent, b), []string{payment}, noValue},
		"neither value":           {pay(absent, absent), []string{payment}, noValue},
		"a delete with only ids":  {change(orders, kafkasync.Deleted, nil, row(one, absent, absent)), []string{""}, noValue},
		"a partition's NULL":      {update(narrow, row(one, null, open), row(one, a, paid)), []string{payment}, noValue},
		"a column that is absent": {update(orders, nil, row(one, absent, open)), []string{""}, noValue},
		"a missing column":        {created(table("orders", "id", "id", "state"), one, open), []string{`{"state":[null,"open"]}`}, `"slug" is not in`},
		"unread bytes":            {pay(a, raw), []string{payment}, "cannot be decoded"},
		"no bytes":                {pay(value(source.Undecoded, ""), value(source.Undecoded, "")), []string{payment}, "cannot be decoded"},
		"bad text":                {pay(a, text("\xff")), []string{payment}, "cannot be decoded"},
		"a lossy label":           {update(lossy, row(one, a, open), row(one, b, paid)), []string{payment}, "cannot be decoded"},
		"a value above the limit": {pay(a, huge), []string{payment}, "the limit is 128"},
		"a header above it":       {pay(a, escaped), []string{payment}, "does not fit"},

		"a new past version":     {with(created(orders, one, a, open), asHistory), []string{""}, ""},
		"a versioned delete":     {with(update(orders, row(one, a, open), row(one, a, open)), asHistory), []string{deletion}, ""},
		"a cascade that repeats": {with(pay(a, b), func(c *source.Change) { c.Effect = &source.Effect{} }), []string{""}, ""},
		"a cascade and a payment": {
			with(pay(a, null), func(c *source.Change) { c.Effect = &source.Effect{Old: row(one, a, paid), New: c.New} }),
			[]string{`{"slug":["a",null]}`},
			"",
		},
	} {
		got, unknown := changesOf(t, router(t, trackingRule), c.change)

		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got the headers %.200q, want %.200q", name, got, c.want)
		}
		if cause := unknown["public.orders"].Cause; !strings.Contains(cause, c.unknown) || c.unknown == "" && cause != "" {
			t.Errorf("%s: got the cause %q, want %q", name, cause, c.unknown)
		}
	}
}

type constantEncoder struct{}

func (constantEncoder) Append(dst []byte, _ []source.Value) ([]byte, error) {
	return append(dst, 0), nil
}

func TestTrack_HeaderIsJSONInEveryFormat(t *testing.T) {
	for _, format := range []string{route.Avro, route.Protobuf, route.JSONSchema} {
		rule := trackingRule
		rule.Format.Name = format

		r, err := route.New("shop", []route.Rule{rule}, route.Encoding{BigintAsString: true, BinaryAsBase64: true})
		if err != nil {
			t.Fatal(err)
		}
		r.SetSchemaEncoderFactory(func(route.PayloadLayout) (route.Encoder, error) { return constantEncoder{}, nil })

		got, _ := changesOf(t, r, created(table("orders", "id", "id", "slug", "state"), number("1"), value(source.Binary, "a"), number("7")))
		if want := []string{`{"slug":[null,"YQ=="],"state":[null,"7"]}`}; !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", format, got, want)
		}
	}
}

func TestTrack_TouchedRowHasNoHeader(t *testing.T) {
	r := router(t,
		route.Rule{Match: "public.variants", Track: []string{"product_id"}, Touches: []route.TouchRule{touchProduct("product_id")}},
		route.Rule{Match: "public.products", Track: []string{"id", "slug"}})
	r.SetTableDefinitions(map[string]source.Description{
		"public.products": described("id", "id:bigint", "slug:text"),
		"public.variants": described("id", "id:bigint", "product_id:bigint"),
	})

	got, unknown := changesOf(t, r, created(table("variants", "id", "id", "product_id"), number("1"), number("7")))
	if want := []string{`{"product_id":[null,7]}`, ""}; !slices.Equal(got, want) || unknown != nil {
		t.Errorf("got %q and %v, want %q and nothing unknown", got, unknown, want)
	}
}

func TestTrack_ColumnIsNeverIgnored(t *testing.T) {
	rule := trackingRule
	rule.Ignore = []string{"state", "views"}

	if got := router(t, rule).IgnoredColumns("public.orders", []string{"id"}); !slices.Equal(got, []string{"views"}) {
		t.Errorf("got the ignored columns %q, want only views", got)
	}
}

func TestTrack_FollowsFormerNamesAndChildren(t *testing.T) {
	renamed := router(t, trackingRule)
	renamed.SetNames(route.Names{Former: map[string]string{"public.orders": "public.sales"}})
	inherited := routerOfEvents(t, route.Rule{Match: "public.events", Track: trackingRule.Track})

	for name, c := range map[string]struct {
		router  *route.Router
		logged  *source.Table
		sources []string
	}{
		"public.orders": {renamed, table("sales", "id", "id", "state"), []string{"public.sales"}},
		"public.events": {inherited, table("older", "id", "id", "state"), []string{"public.events", "public.old", "public.older"}},
	} {
		if got := c.router.TrackedColumns(c.logged.Name); !slices.Equal(got, trackingRule.Track) {
			t.Errorf("%s: got the tracked columns %q, want %q", c.logged.Name, got, trackingRule.Track)
		}
		if got := c.router.TablesPublishedAs(name); !slices.Equal(got, c.sources) {
			t.Errorf("%s: got the tables %q, want %q", name, got, c.sources)
		}

		published := c.logged
		if c.router == renamed {
			published = published.Under(name)
		}
		got, unknown := changesOf(t, c.router, created(published, number("1"), text("open")))
		if !slices.Equal(got, []string{`{"state":[null,"open"]}`}) || len(unknown) != 1 || unknown[name].Cause == "" {
			t.Errorf("%s: got %q and %v, want the state, and the missing slug under that name", name, got, unknown)
		}
	}
}

package route_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/source"
)

// routerOfEvents returns a router whose table events has the child old, and the grandchild older.
func routerOfEvents(t *testing.T, rules ...route.Rule) *route.Router {
	t.Helper()
	router, err := route.New("shop", rules, route.Encoding{})
	if err != nil {
		t.Fatal(err)
	}

	old, older := source.Child{Name: "public.old", OID: 2}, source.Child{Name: "public.older", OID: 3}
	router.SetFamilies(router.SelectFamilies([]source.Family{
		{Parent: "public.events", PrimaryKey: []string{"id"}, Children: []source.Child{old, older}},
		{Parent: "public.old", PrimaryKey: []string{"id"}, Children: []source.Child{older}},
	}))
	return router
}

// messagesOfEvent describes the messages of a change to the row with the id 7 and the kind 1.
func messagesOfEvent(t *testing.T, router *route.Router, table string, change source.Change) (got []string) {
	t.Helper()
	wanted, err := router.WantedColumns(table, []string{"id", "kind"}, []string{"id"})
	if err != nil {
		t.Fatal(err)
	}

	change.Table = &source.Table{Name: table, Columns: wanted, PrimaryKey: []string{"id"}}
	for _, column := range wanted {
		value := map[string]string{"id": "7", "kind": "1"}[column]
		change.New = append(change.New, source.Value{Kind: source.Int, Bytes: []byte(value)})
	}

	messages, err := router.Append(nil, new(route.Buffer), &change)
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range messages {
		got = append(got, fmt.Sprint(m.Topic, " ", m.Table, " ", string(m.Value)))
	}
	return got
}

func TestFamilies_ChangeOfChildReachesEachAncestorWithRule(t *testing.T) {
	withKind := route.Rule{
		Match:   "public.events",
		Payload: []route.Column{{Name: "id", Source: "id"}, {Name: "kind", Source: "kind"}},
	}
	all := route.Rule{Match: "public.*"}
	insert := source.Change{Op: kafkasync.Created, Place: "0/1"}
	truncate := source.Change{Op: kafkasync.Truncated, Place: "0/1"}

	const ofEvents = `events public.events {"id":7,"kind":1}`
	const ofOld, ofOlder = `old public.old {"id":7}`, `older public.older {"id":7}`

	tests := []struct {
		name   string
		rules  []route.Rule
		table  string
		change source.Change
		want   []string
	}{
		{"without a rule of its own", []route.Rule{withKind}, "public.older", insert, []string{ofEvents}},
		{"under a wildcard", []route.Rule{withKind, all}, "public.older", insert, []string{ofOlder, ofEvents, ofOld}},
		{"in its own backfill", []route.Rule{all}, "public.older", source.Change{Op: kafkasync.Refreshed}, []string{ofOlder}},
		{"its truncate", []route.Rule{all}, "public.older", truncate, []string{`older public.older {"id":null}`}},
		{"the parent's truncate", []route.Rule{all}, "public.events", truncate, nil},
	}

	for _, tt := range tests {
		got := messagesOfEvent(t, routerOfEvents(t, tt.rules...), tt.table, tt.change)

		if !slices.Equal(got, tt.want) {
			t.Errorf("%s: got %q, want %q", tt.name, got, tt.want)
		}
	}
}

func TestFamilies_SkipRuleExcludesChild(t *testing.T) {
	router := routerOfEvents(t, route.Rule{Match: "public.older", Skip: true}, route.Rule{Match: "public.*"})

	want := []source.Child{{Name: "public.old", OID: 2}, {Name: "public.older", OID: 3, Excluded: true}}
	if got := router.FamilyOf("public.events").Children; !slices.Equal(got, want) {
		t.Errorf("got the children %+v, want %+v", got, want)
	}
	if router.Captures("public.older") || router.FamilyOf("public.old") != nil {
		t.Error("got the skipped table captured or a family with only that child, want neither")
	}
}

func TestFamilies_GapOfChildIsOneOfItsAncestors(t *testing.T) {
	router := routerOfEvents(t, route.Rule{Match: "public.events"})

	if got, want := router.TablesRepublishedByChangeTo("public.older"), []string{"public.events"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestFamilies_ChildIgnoresOnlyWhatItsAncestorsIgnore(t *testing.T) {
	router := routerOfEvents(t,
		route.Rule{Match: "public.events", Ignore: []string{"seen"}},
		route.Rule{Match: "public.old", Ignore: []string{"seen", "kind"}})

	if got, want := router.IgnoredColumns("public.old", []string{"id"}), []string{"seen"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

package route_test

import (
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/source"
)

// sharedTopic returns the error text for two tables that get the same topic by accident.
func sharedTopic(topic, first, second string) string {
	return "topic " + topic + " would be shared by " + first + " and " + second +
		", but tables can share a topic only if both table rules name the topic explicitly"
}

func TestTopics_ListsTopicsOfGivenTablesAndOfTablesNamedInRules(t *testing.T) {
	r := router(t,
		route.Rule{Match: "public.log", Skip: true},
		route.Rule{Match: "public.products", Topic: "search", Delay: time.Minute},
		route.Rule{Match: "public.articles", Topic: "search", Delay: time.Hour},
		route.Rule{Match: "public.old_*", Tombstones: true, Truncate: route.SkipTruncate},
		route.Rule{Match: "public.*", Topic: "{pipeline}.{table}"},
	)
	got, err := r.Topics([]string{
		"public.orders", "public.log", "other.orders", "public.old_orders",
		"public.products",
	})
	if err != nil {
		t.Fatal(err)
	}

	want := []route.Topic{
		{Name: "old_orders", Tables: []string{"public.old_orders"}, Tombstones: true, OfWildcard: true},
		{
			Name: "search", Tables: []string{"public.articles", "public.products"}, Delay: time.Hour, Truncates: true,
			Named: true,
		},
		{Name: "shop.orders", Tables: []string{"public.orders"}, Truncates: true, OfWildcard: true},
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestTopics_ReportsAllProblemsAtOnce(t *testing.T) {
	r := router(t, route.Rule{Match: "*.*"})
	got, err := r.Topics([]string{"a.x", "b.x", "a.größe", "a.fine"})
	if err == nil {
		t.Fatal("got no error, want two problems")
	}

	for _, want := range []string{
		sharedTopic("x", "a.x", "b.x"),
		`the topic of a.größe would be "größe", which is not a valid Kafka topic name`,
	} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want also %q", err, want)
		}
	}

	if len(got) != 2 || got[0].Name != "fine" || got[1].Name != "x" {
		t.Errorf("got %+v, want the topics fine and x", got)
	}
}

func TestTopic_IsReservedForFirstTableThatClaimsIt(t *testing.T) {
	r := router(t, route.Rule{Match: "c.x"}, route.Rule{Match: "c.y", Skip: true}, route.Rule{Match: "*.*"})
	for _, tables := range [][]string{{"b.y", "a.x", "a.y", "c.x", "c.y"}, {"a.y", "a.x", "b.y", "c.x", "c.y"}} {
		got := r.TablesWithUnusableTopic(tables)
		if len(got) != 2 || got["a.x"] == nil || got[tables[2]] == nil && got["b.y"] == nil {
			t.Errorf("got %v refused, want a.x, whose topic a rule gives to c.x by name, and the second of a.y and b.y",
				got)
		}
		if got[tables[0]] != nil {
			t.Errorf("got %v refused, want %s, which comes first, to keep its topic", got, tables[0])
		}
	}
}

func TestRouter_LookingUpTopicNameDoesNotReserveTopicForThatTable(t *testing.T) {
	r := router(t, route.Rule{Match: "*.*"})
	if _, err := r.Topics([]string{"shop.products"}); err != nil {
		t.Fatal(err)
	}

	var buf route.Buffer
	if _, err := r.Append(nil, &buf, created(table("products", "id", "id"), number("1"))); err != nil {
		t.Errorf("got %v after asking about another table with the same topic, want no error", err)
	}
}

func TestRouter_TwoTablesMayShareTopicOnlyIfBothRulesNameItExplicitly(t *testing.T) {
	accident := sharedTopic("products", "public.products", "shop.products")
	tests := []struct {
		name    string
		rules   []route.Rule
		problem string
	}{
		{"one template", []route.Rule{{Match: "*.*"}}, accident},
		{"a template that keeps them apart", []route.Rule{{Match: "*.*", Topic: "{schema}.{table}"}}, ""},
		{"two templates", []route.Rule{{Match: "public.*"}, {Match: "shop.*"}}, accident},
		{"one of them names it", []route.Rule{{Match: "public.*", Topic: "products"}, {Match: "shop.*"}}, accident},
		{
			"both name it",
			[]route.Rule{{Match: "public.*", Topic: "products"}, {Match: "shop.*", Topic: "products"}},
			"",
		},
		{"one rule names it for both", []route.Rule{{Match: "*.*", Topic: "products"}}, ""},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			r := router(t, tt.rules...)
			var buf route.Buffer
			var err error
			for _, name := range []string{"public.products", "shop.products"} {
				c := created(&source.Table{Name: name, Columns: []string{"id"}, PrimaryKey: []string{"id"}},
					number("1"))
				if _, err = r.Append(nil, &buf, c); err != nil {
					break
				}
			}
			wantStop(t, err, tt.problem)
		})
	}
}

func TestTopic_CannotBeSharedIfTombstonesAreEnabled(t *testing.T) {
	const what = "topic products would be shared by public.products and shop.products, " +
		"but a table with tombstones needs its own topic"
	_, err := route.New("p", []route.Rule{
		{Match: "public.products", Topic: "products"},
		{Match: "shop.products", Topic: "products", Tombstones: true},
	}, route.Encoding{})
	wantStop(t, err, what)

	r := router(t, route.Rule{Match: "*.products", Tombstones: true})
	_, err = r.Topics([]string{"public.products", "shop.products"})
	wantStop(t, err, what)
}

func TestNew_FailsIfTwoRulesWithoutWildcardsMapToSameTopic(t *testing.T) {
	_, err := route.New("p", []route.Rule{{Match: "public.products"}, {Match: "shop.products"}}, route.Encoding{})
	wantStop(t, err, sharedTopic("products", "public.products", "shop.products"))

	_, err = route.New("p", []route.Rule{{Match: "public.größe"}}, route.Encoding{})
	wantStop(t, err, `the topic of public.größe would be "größe", which is not a valid Kafka topic name`)

	_, err = route.New("p", []route.Rule{{Match: "*.*"}, {Match: "public.products"}, {Match: "shop.products"}},
		route.Encoding{})
	wantStop(t, err, "") // the first rule matches all of them
}

func TestTopic_IsReservedForExplicitlyNamedTable(t *testing.T) {
	r := router(t, route.Rule{Match: "shop.products"}, route.Rule{Match: "*.*"})
	var buf route.Buffer
	_, err := r.Append(nil, &buf, created(table("products", "id", "id"), number("1")))
	wantStop(t, err, sharedTopic("products", "shop.products", "public.products"))
}

// A source asks for the columns of partition leaves as well, whose rows arrive under the root's
// name.
func TestWantedColumns_DoesNotReserveTopic(t *testing.T) {
	r := router(t, route.Rule{Match: "*.*"})
	if _, err := r.WantedColumns("archive.events", []string{"id"}, []string{"id"}); err != nil {
		t.Fatal(err)
	}

	var buf route.Buffer
	if _, err := r.Append(nil, &buf, created(table("events", "id", "id"), number("1"))); err != nil {
		t.Errorf("got %v, want no error", err)
	}
}

func TestTopic_InvalidNameIsRejectedEarly(t *testing.T) {
	r := router(t, route.Rule{Match: "public.*"})
	const what = `the topic of public.größe would be "größe", which is not a valid Kafka topic name`
	_, err := r.WantedColumns("public.größe", []string{"id"}, []string{"id"})
	wantStop(t, err, what)

	var buf route.Buffer
	_, err = r.Append(nil, &buf, created(table("größe", "id", "id"), number("1")))
	wantStop(t, err, what)
}

func TestRouter_RoutingSameTableTwiceCausesNoTopicConflict(t *testing.T) {
	r := router(t, route.Rule{Match: "*.*"})
	for range 2 {
		var buf route.Buffer
		msgs, err := r.Append(nil, &buf, created(table("products", "id", "id"), number("1")))
		if err != nil || len(msgs) != 1 || msgs[0].Op != kafkasync.Created {
			t.Errorf("got %v, %v, want one message", msgs, err)
		}
	}
}

// The WAL or binlog has the changes from before a rename under the old name, and is read again
// after a crash.
func TestTopic_FollowsARenamedTable(t *testing.T) {
	r := router(t, route.Rule{Match: "*.*"})
	var covered []string

	routed := func(tables ...string) error {
		var buf route.Buffer
		for _, name := range tables {
			c := created(&source.Table{Name: name, Columns: []string{"id"}, PrimaryKey: []string{"id"}}, number("1"))
			msgs, err := r.Append(nil, &buf, c)
			if err != nil {
				return err
			}
			if len(msgs) != 1 || msgs[0].Topic != "products" {
				t.Errorf("got %+v of %s, want a message for the topic products", msgs, name)
			}
		}
		return nil
	}

	r.ResetTopicReservations(func() []string { return covered })
	for _, covered = range [][]string{{"public.products"}, {"archive.products"}} {
		// Before and after the rename is noticed.
		if err := routed("public.products", "archive.products", "public.products"); err != nil {
			t.Errorf("with %q covered: got %v, want no error", covered, err)
		}
	}

	covered = []string{"archive.products", "public.products"}
	wantStop(t, routed("public.products", "archive.products"),
		sharedTopic("products", "public.products", "archive.products"))
}

func TestResetTopicReservations_LetsRenamedTableUseTopicOfItsOldName(t *testing.T) {
	r := router(t, route.Rule{Match: "shop.items"}, route.Rule{Match: "*.*"})
	for _, table := range []string{"shop.orders", "archive.orders"} {
		// The table was renamed while another node was the leader.
		r.ResetTopicReservations(func() []string { return []string{table} })
		if err := r.ClaimTopic(table); err != nil {
			t.Errorf("got %v, want %s to have its topic", err, table)
		}
	}

	wantStop(t, r.ClaimTopic("shop.orders"), sharedTopic("orders", "archive.orders", "shop.orders"))
	wantStop(t, r.ClaimTopic("archive.items"), sharedTopic("items", "shop.items", "archive.items"))
}

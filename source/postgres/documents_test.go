package postgres

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/route"
	"github.com/kafkasync/kafkasync/source"
)

// made returns the documents of some keys as text, and why others are refused.
func made(t *testing.T, d source.Documents, keys ...string) string {
	t.Helper()
	found, refused := map[string][]source.Field{}, map[string]error{}
	err := d.Load(t.Context(), keys, func(i int, fields []source.Field, why error) error {
		if found[keys[i]] = fields; why != nil {
			refused[keys[i]] = why
			delete(found, keys[i])
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	var all []string
	for _, key := range slices.Sorted(maps.Keys(found)) {
		json, err := route.AppendDocument(nil, found[key], route.Encoding{}, nil)
		all = append(all, fmt.Sprintf("%s: %s%v", key, json, err))
	}
	for _, key := range slices.Sorted(maps.Keys(refused)) {
		all = append(all, key+": "+refused[key].Error())
	}
	return strings.ReplaceAll(strings.Join(all, "\n"), "<nil>", "")
}

func TestADocumentIsWhatTheQueryReturns(t *testing.T) {
	r := newReading(t,
		`CREATE TYPE size AS (w int, h int)`,
		`CREATE TABLE things (id bigint PRIMARY KEY, price numeric(8, 2), odd numeric, ratio float8, ok bool, at timestamptz, tags text[], data jsonb, size size, code bytea, note text)`,
		`INSERT INTO things VALUES (1, 9.90, 'NaN', 'Infinity', true, '2026-11-21 10:50:00.12+00', '{a,"b \"c\""}', '{"a": [1]}', '(1,2)', '\x00ff', E'line\nbreak')`,
		`INSERT INTO things (id) VALUES (2)`,
		`CREATE TABLE lines (shop text, line int, code bytea, PRIMARY KEY (shop, line, code))`,
		`INSERT INTO lines VALUES ('a "b", {c}\', 7, '\x0aff'), ('a', 7, '')`)
	s := r.source(t, columnsOf{"public.things": {"id"}, "public.lines": {"shop"}})
	l := s.NewLoader(func() source.Position { return "" })
	t.Cleanup(func() { l.Close(t.Context()) })
	want := `1: {"id":1,"price":9.90,"odd":null,"ratio":null,"ok":true,"at":"2026-11-21T10:50:00.12Z","tags":["a","b \"c\""],"data":{"a": [1]},"size":{"w":1,"h":2},"code":"00ff","note":"line\nbreak"}
2: {"id":2,"price":null,"odd":null,"ratio":null,"ok":null,"at":null,"tags":null,"data":null,"size":null,"code":null,"note":null}`
	if got := made(t, l.Documents(source.Query{Table: "public.things", SQL: ""}), "2", "1", "3"); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
	lines := l.Documents(source.Query{Table: "public.lines", SQL: "SELECT *, line * 2 AS double FROM lines -- each\n;"})
	if got := made(t, lines, `["a \"b\", {c}\\",7,"0aff"]`, `["a",7,""]`, `["a",8,""]`); got != `["a \"b\", {c}\\",7,"0aff"]: {"shop":"a \"b\", {c}\\","line":7,"code":"0aff","double":14}
["a",7,""]: {"shop":"a","line":7,"code":"","double":14}` {
		t.Errorf("got %s, want the two lines with their keys as in messages", got)
	}
	twice := l.Documents(source.Query{Table: "public.things", SQL: "SELECT t.id, l.line FROM things t CROSS JOIN lines l WHERE t.id = 1 OR l.shop = 'a'"})
	if got := made(t, twice, "1", "2"); got != "2: {\"id\":2,\"line\":7}\n1: the query returns several rows for this one: join tables with many rows for each by an aggregate, such as json_agg" {
		t.Errorf("got %s, want only the document 2", got)
	}
	r.run(t, "ALTER TABLE things DROP COLUMN note, ADD more int DEFAULT 5")
	if got := made(t, l.Documents(source.Query{Table: "public.things", SQL: "SELECT id, more FROM things"}), "1"); got != `1: {"id":1,"more":5}` {
		t.Errorf("got %s after the table was altered", got)
	}
}

func TestAMistakeInAQueryIsToldInTheWordsOfTheDatabase(t *testing.T) {
	r := newReading(t, `CREATE TABLE things (id bigint PRIMARY KEY, name text)`)
	l := r.source(t, columnsOf{"public.things": {"id"}}).NewLoader(func() source.Position { return "" })
	t.Cleanup(func() { l.Close(t.Context()) })
	for query, want := range map[string]string{
		"SELECT id, nam FROM things":                   `column "nam" does not exist`,
		"SELECT id FROM":                               "syntax error",
		"SELECT name FROM things":                      "returns no column id, by which its rows are found",
		"SELECT id, name, id AS name FROM things":      `returns two columns "name"`,
		"SELECT id FROM things WHERE nextval('x') > 0": `relation "x" does not exist`,
	} {
		err := l.Documents(source.Query{Table: "public.things", SQL: query}).Load(t.Context(), nil, nil)
		if err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), "public.things") {
			t.Errorf("%s: got %v, want it to name the store and to say %q", query, err, want)
		}
	}
}

// A joined aggregate is the commonest query, and a condition around it would make the server read the whole table for each row.
func TestDocumentsAreFoundByIndexesAlsoInAggregates(t *testing.T) {
	r := newReading(t,
		`CREATE TABLE things (id bigint PRIMARY KEY)`, `CREATE TABLE stars (thing bigint, n int)`,
		`INSERT INTO things SELECT generate_series(1, 20000)`, `INSERT INTO stars SELECT n % 20000 + 1, n % 5 FROM generate_series(1, 200000) n`,
		`CREATE INDEX ON stars (thing)`, `ANALYZE things, stars`)
	l := r.source(t, columnsOf{"public.things": {"id"}}).NewLoader(func() source.Position { return "" })
	t.Cleanup(func() { l.Close(t.Context()) })
	d := l.Documents(source.Query{Table: "public.things", SQL: "SELECT t.id, s.most FROM things t LEFT JOIN (SELECT thing, max(n) AS most FROM stars GROUP BY 1) s ON s.thing = t.id"})
	if got := made(t, d, "7"); got != `7: {"id":7,"most":1}` {
		t.Fatalf("got %s", got)
	}
	args := "'{7,8}'"
	var plan strings.Builder
	rows, err := r.conn.Query(t.Context(), "EXPLAIN "+strings.Replace(d.(*documents).plan.sql, "$1", args, 1))
	if err != nil {
		t.Fatal(err)
	}
	for rows.Next() {
		var line string
		if err := rows.Scan(&line); err != nil {
			t.Fatal(err)
		}
		plan.WriteString(line + "\n")
	}
	if strings.Contains(plan.String(), "Seq Scan") {
		t.Errorf("got a plan that reads a whole table:\n%s", plan.String())
	}
}

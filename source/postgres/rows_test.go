package postgres

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/catalog"
	"github.com/kafkasync/kafkasync/source/postgres/internal/pgtest"
	"github.com/kafkasync/kafkasync/source/postgres/pgoutput"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// scenario is a series of changes to a table, and the messages that its rule creates from them.
type scenario struct {
	name    string
	schema  string
	rule    route.Rule
	changes []string // statements, each of which changes one row
	want    []string
}

func scenarios() []scenario {
	const (
		// big does not compress below 2 kB.
		big     = `(SELECT string_agg(md5(n::text), '') FROM generate_series(1, 100) n)`
		quoted  = `"my shop"."Order Lines ""2"""`
		bigText = "repeat('k', 2600)"
	)
	long := strings.Repeat("k", 2600)
	return []scenario{
		{
			"more columns and other names", "CREATE TABLE extra (id int PRIMARY KEY, title text, price numeric, note text)",
			route.Rule{
				Match: "public.extra",
				Payload: []route.Column{
					{Name: "ID", Source: "id"},
					{Name: "price", Source: "price"},
					{Name: "t\"itle", Source: "title"},
				},
			},
			[]string{"INSERT INTO extra VALUES (1, 'Tea', 9.90, 'x')", "UPDATE extra SET title = NULL", "DELETE FROM extra"},
			[]string{
				`c 1 {"ID":1,"price":"9.90","t\"itle":"Tea"}`,
				`u 1 {"ID":1,"price":"9.90","t\"itle":null}`,
				`d 1 {"ID":1}`,
			},
		},
		{
			"a large value that was not touched is left out",
			"CREATE TABLE toast (id int PRIMARY KEY, body text, n int); INSERT INTO toast VALUES (1, " + big + ", 1)",
			route.Rule{
				Match:   "public.toast",
				Payload: []route.Column{{Name: "id", Source: "id"}, {Name: "body", Source: "body"}, {Name: "n", Source: "n"}},
			},
			[]string{"UPDATE toast SET n = 2", "UPDATE toast SET body = 'b'", "UPDATE toast SET id = 2"},
			[]string{`u 1 {"id":1,"n":2}`, `u 1 {"id":1,"body":"b","n":2}`, `d 1 {"id":1}`, `c 2 {"id":2,"body":"b","n":2}`},
		},
		{
			"a large value is kept under REPLICA IDENTITY FULL",
			"CREATE TABLE full_toast (id int PRIMARY KEY, body text, n int); ALTER TABLE full_toast ALTER body SET STORAGE EXTERNAL, REPLICA IDENTITY FULL; INSERT INTO full_toast VALUES (1, " + bigText + ", 1)",
			route.Rule{
				Match:   "public.full_toast",
				Payload: []route.Column{{Name: "id", Source: "id"}, {Name: "body", Source: "body"}, {Name: "n", Source: "n"}},
			},
			[]string{"UPDATE full_toast SET n = 2", "DELETE FROM full_toast"},
			[]string{`u 1 {"id":1,"body":"` + long + `","n":2}`, `d 1 {"id":1,"body":"` + long + `","n":2}`},
		},
		{
			"a key that is stored apart",
			"CREATE TABLE wide (v text PRIMARY KEY, n int); ALTER TABLE wide ALTER v SET STORAGE EXTERNAL; INSERT INTO wide VALUES (" + bigText + ", 1)",
			route.Rule{Match: "public.wide"},
			[]string{"UPDATE wide SET n = 2", "UPDATE wide SET v = 's'", "DELETE FROM wide"},
			[]string{
				"u " + long + ` {"v":"` + long + `"}`,
				"d " + long + ` {"v":"` + long + `"}`, `c s {"v":"s"}`, `d s {"v":"s"}`,
			},
		},
		{
			"names in mixed case and with quotes, a key in another order than the columns",
			`CREATE SCHEMA "my shop"; CREATE TYPE "my shop"."Ki nd" AS ENUM ('a "b"', 'c'); CREATE TABLE ` + quoted +
				` ("Line No" int, note text, "kind" "my shop"."Ki nd", at timestamptz, "Tenant""s" varchar(9), raw bytea, PRIMARY KEY ("Tenant""s", at, raw, kind, "Line No"))`,
			route.Rule{Match: `my shop.Order Lines "2"`, Topic: "lines"},
			[]string{
				`INSERT INTO ` + quoted + ` VALUES (7, 'x', 'a "b"', '2026-11-21 10:50:00.5+01', 'acme', '\x00ff')`,
				`UPDATE ` + quoted + ` SET note = 'y'`, `UPDATE ` + quoted + ` SET kind = 'c'`,
			},
			[]string{
				`c ["acme","2026-11-21T09:50:00.5Z","00ff","a \"b\"",7] {"Tenant\"s":"acme","at":"2026-11-21T09:50:00.5Z","raw":"00ff","kind":"a \"b\"","Line No":7}`,
				`u ["acme","2026-11-21T09:50:00.5Z","00ff","a \"b\"",7] {"Tenant\"s":"acme","at":"2026-11-21T09:50:00.5Z","raw":"00ff","kind":"a \"b\"","Line No":7}`,
				`d ["acme","2026-11-21T09:50:00.5Z","00ff","a \"b\"",7] {"Tenant\"s":"acme","at":"2026-11-21T09:50:00.5Z","raw":"00ff","kind":"a \"b\"","Line No":7}`,
				`c ["acme","2026-11-21T09:50:00.5Z","00ff","c",7] {"Tenant\"s":"acme","at":"2026-11-21T09:50:00.5Z","raw":"00ff","kind":"c","Line No":7}`,
			},
		},
		{
			"a key that equals another in value, not in its digits",
			"CREATE TABLE digits (a numeric PRIMARY KEY); INSERT INTO digits VALUES (1.0)",
			route.Rule{Match: "public.digits"},
			[]string{"UPDATE digits SET a = 1.00"},
			[]string{`d 1.0 {"a":"1.0"}`, `c 1.00 {"a":"1.00"}`},
		},
	}
}

func TestDecode_ReturnsExpectedRowsInTextAndBinaryFormat(t *testing.T) {
	tier.Set(t, tier.Integration)
	all := scenarios()
	schema := make([]string, len(all))
	for i := range all {
		schema[i] = all[i].schema
	}

	r := newDualFormatReader(t, schema...)
	for _, c := range all {
		r.run(t, c.changes...)
	}

	var rules []route.Rule
	n := 0
	for i := range all {
		rules = append(rules, all[i].rule)
		n += len(all[i].changes)
	}
	router, err := route.New("shop", rules, route.Encoding{})
	if err != nil {
		t.Fatal(err)
	}

	text := r.changes(t, router, false, n)
	binary := r.changes(t, router, true, n)
	wantSameChanges(t, text, binary)

	for _, c := range all {
		t.Run(c.name, func(t *testing.T) {
			wantMessages(t, rules, route.Encoding{}, text[:len(c.changes)], c.want)
			text = text[len(c.changes):]
		})
	}
}

func TestDecode_AppliesBigintAndBase64OptionsInTextAndBinaryFormat(t *testing.T) {
	tier.Set(t, tier.Integration)
	r := newDualFormatReader(t,
		"CREATE DOMAIN raw AS bytea; CREATE TABLE t (id bigint, k raw, n int, oid oid, x xid8, PRIMARY KEY (k, id))")
	r.run(t, `INSERT INTO t VALUES (9007199254740993, '\x00ff6b', 7, 8, '9')`)

	payload := []route.Column{
		{Name: "id", Source: "id"},
		{Name: "k", Source: "k"},
		{Name: "n", Source: "n"},
		{Name: "oid", Source: "oid"},
		{Name: "x", Source: "x"},
	}
	rules := []route.Rule{{Match: "public.t", Payload: payload}}
	enc := route.Encoding{BigintAsString: true, BinaryAsBase64: true}
	router, err := route.New("shop", rules, enc)
	if err != nil {
		t.Fatal(err)
	}

	want := []string{`c ["AP9r","9007199254740993"] {"id":"9007199254740993","k":"AP9r","n":7,"oid":8,"x":"9"}`}
	for _, binary := range []bool{false, true} {
		wantMessages(t, rules, enc, r.changes(t, router, binary, 1), want)
	}
}

// The catalog may be newer than the WAL: its column types may be readable in binary form although
// those in the WAL are not.
func TestBinary_FallsBackToTextForUnsupportedType(t *testing.T) {
	tier.Set(t, tier.Integration)
	for _, c := range []struct{ name, was, becomes, value string }{
		{"a built-in type", "inet", "ALTER TABLE t ALTER v TYPE text", "10.0.0.1"},
		{"a type that is gone", "gone", "ALTER TABLE t ALTER v TYPE text; DROP TYPE gone", "(1)"},
		{"a column that is gone", "pair", "ALTER TABLE t DROP v; ALTER TABLE t ADD v int", "(1)"},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := newDualFormatReader(t,
				"CREATE TYPE gone AS (a int); CREATE TYPE pair AS (a int); CREATE TABLE t (id int PRIMARY KEY, v "+c.was+")")
			r.run(t, "INSERT INTO t VALUES (1, NULL)", "INSERT INTO t VALUES (2, '"+c.value+"')", c.becomes)

			selector := pgtest.Select(pgtest.Columns{"public.t": {"id", "v"}})
			s := r.source(t, selector)
			_, found, err := catalog.List(t.Context(), r.conn, selector.Captures)
			if err != nil {
				t.Fatal(err)
			}
			if binary, err := s.opener.plugin.canStreamInBinaryFormat(t.Context(), r.conn, found); err != nil || !binary {
				t.Fatalf("got binary %v, %v, want true: the current columns allow it", binary, err)
			}

			got, err := r.readChanges(t, s, true, 2)
			if !errors.Is(err, pgoutput.ErrNoBinary) || kafkasync.ClassOf(err) != kafkasync.Retry ||
				!strings.Contains(err.Error(), `column "v" of public.t`) {
				t.Fatalf("got %d changes and %v, want an error that names the column", len(got), err)
			}

			if binary, err := s.opener.plugin.canStreamInBinaryFormat(t.Context(), r.conn, found); err != nil || binary {
				t.Errorf("got binary %v, %v, want text from now on", binary, err)
			}
			if got, err = r.readChanges(t, s, false, 2); err != nil || string(got[1].New[1].Bytes) != c.value {
				t.Errorf("got %v, %v, want %s in text form", got, err, c.value)
			}
		})
	}
}

func TestDecode_FollowsColumnTypeChange(t *testing.T) {
	tier.Set(t, tier.Integration)
	r := newDualFormatReader(t,
		"CREATE TYPE mood AS ENUM ('good'); CREATE DOMAIN small AS int; CREATE TABLE t (id int PRIMARY KEY, v text)")
	r.run(
		t, "INSERT INTO t VALUES (1, 'good')",
		"ALTER TABLE t ALTER v TYPE mood USING v::mood", "INSERT INTO t VALUES (2, 'good')",
		"ALTER TYPE mood RENAME VALUE 'good' TO 'better'", "INSERT INTO t VALUES (3, 'better')",
		"ALTER TABLE t ALTER v TYPE small USING 5", "INSERT INTO t VALUES (4, 6)",
		"ALTER TABLE t ALTER v TYPE float4", "INSERT INTO t VALUES (5, 0.1)",
		"ALTER TABLE t ALTER v TYPE bytea USING '\\x00'", "INSERT INTO t VALUES (6, '\\xff')",
	)

	selector := pgtest.Select(pgtest.Columns{"public.t": {"id", "v"}})
	rules := []route.Rule{{Match: "public.t", Payload: []route.Column{{Name: "v", Source: "v"}}}}
	want := []string{
		`c 1 {"v":"good"}`, `c 2 {"v":"good"}`, `c 3 {"v":"better"}`,
		`c 4 {"v":6}`, `c 5 {"v":0.1}`, `c 6 {"v":"ff"}`,
	}

	text := r.changes(t, selector, false, len(want))
	binary := r.changes(t, selector, true, len(want))
	wantSameChanges(t, text, binary)
	wantMessages(t, rules, route.Encoding{}, text, want)
}

func TestBinaryFormat_IsChosenByTypesOfWantedColumnsOnly(t *testing.T) {
	tier.Set(t, tier.Integration)
	conn := pgtest.Connect(t, "CREATE TABLE a (id int PRIMARY KEY, v inet)",
		"CREATE TABLE b (id uuid PRIMARY KEY, v int[])", "CREATE TABLE c (id inet PRIMARY KEY)")
	_, found, err := catalog.List(t.Context(), conn, all)
	if err != nil {
		t.Fatal(err)
	}

	r := &dualFormatReader{conn, server.Config{URL: "postgres://db/shop", Slot: "s", Publication: "p"}}
	s := r.source(t, pgtest.PrimaryKeys{})
	for _, c := range []struct {
		covered []catalog.Table
		want    bool
	}{{nil, true}, {found[:1], true}, {found[:2], true}, {found, false}} {
		if got, err := s.opener.plugin.canStreamInBinaryFormat(t.Context(), conn, c.covered); err != nil || got != c.want {
			t.Errorf("%v: got %v, %v, want %v", catalog.Names(c.covered), got, err, c.want)
		}
	}

	got := s.opener.plugin.pluginArguments(true)
	if !slices.Contains(got, "binary 'true'") || slices.Contains(s.opener.plugin.pluginArguments(false), "binary 'true'") {
		t.Errorf("got %q, want binary only where it is asked for", got)
	}
}

// dualFormatReader is a database whose WAL is read in text and in binary form.
type dualFormatReader struct {
	conn *pgx.Conn
	cfg  server.Config
}

func newDualFormatReader(t *testing.T, schema ...string) *dualFormatReader {
	t.Helper()
	conn := pgtest.Connect(t, schema...)
	name := conn.Config().Database
	r := &dualFormatReader{conn, server.Config{URL: conn.Config().ConnString(), Slot: name, Publication: name}}
	r.run(t, `CREATE PUBLICATION `+server.QuoteName(name)+` FOR ALL TABLES WITH (publish_via_partition_root = true)`)
	for _, slot := range []string{"_text", "_binary"} {
		r.run(t, `SELECT pg_create_logical_replication_slot(`+server.QuoteText(name+slot)+`, 'pgoutput')`)
	}
	return r
}

func (r *dualFormatReader) run(t *testing.T, statements ...string) {
	t.Helper()
	pgtest.Exec(t, r.conn, statements...)
}

func (r *dualFormatReader) source(t *testing.T, selector source.Selector) *Source {
	t.Helper()
	s, err := New(r.cfg, Options{Application: "kafkasync test", Selector: selector, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// changes reads the WAL in one format until there are n changes.
func (r *dualFormatReader) changes(t *testing.T, selector source.Selector, binary bool, n int) []source.Change {
	t.Helper()
	found, err := r.readChanges(t, r.source(t, selector), binary, n)
	if err != nil {
		t.Fatalf("reading the log, binary %v: %v", binary, err)
	}
	return found
}

func (r *dualFormatReader) readChanges(t *testing.T, s *Source, binary bool, n int) ([]source.Change, error) {
	t.Helper()
	w := new(messageReader)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	settings := s.dialer.Settings.Config.Copy()
	settings.RuntimeParams["replication"] = "database"
	settings.BuildFrontend = w.newFrontend
	conn, err := pgconn.ConnectConfig(ctx, settings)
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close(ctx, conn)

	slot := r.cfg.Slot + "_text"
	if binary {
		slot = r.cfg.Slot + "_binary"
	}
	err = pglogrepl.StartReplication(ctx, conn, server.QuoteName(slot), 0, pglogrepl.StartReplicationOptions{
		Mode: pglogrepl.LogicalReplication, PluginArgs: s.opener.plugin.pluginArguments(binary),
	})
	if err != nil {
		t.Fatal(err)
	}

	d := s.capture.NewTracker(nil).NewDecoder(s.dialer.Settings)
	d.Skipped = nil
	d.Binary = binary
	d.TextOnly = &s.opener.plugin.textOnly
	if err := conn.Conn().SetReadDeadline(time.Now().Add(time.Minute)); err != nil {
		t.Fatal(err)
	}

	var b source.Batch
	for len(b.Changes) < n || d.Open {
		m, ok, err := w.nextMessage()
		kind, body := m.kind, m.body
		switch {
		case err != nil:
			t.Fatal(err)
		case !ok:
			if err := w.fillBuffer(); err != nil {
				t.Fatalf("after %d changes of %d: %v", len(b.Changes), n, err)
			}
		case kind == 'E':
			t.Fatal(parseErrorResponse(body))
		case kind == 'd' && body[0] == 'w':
			if err := d.Decode(ctx, &b, body[25:]); err != nil {
				return b.Changes, err
			}
		}
	}
	return b.Changes, nil
}

// wantMessages compares the messages that the rules create from the changes: operation, key and
// value.
func wantMessages(t *testing.T, rules []route.Rule, enc route.Encoding, changes []source.Change, want []string) {
	t.Helper()
	router, err := route.New("shop", rules, enc)
	if err != nil {
		t.Fatal(err)
	}

	var got []string
	var buf route.Buffer
	for i := range changes {
		made, err := router.Append(nil, &buf, &changes[i])
		if err != nil {
			t.Fatalf("%s: %v", changes[i].Table.Name, err)
		}
		for _, m := range made {
			got = append(got, fmt.Sprintf("%s %s %s", m.Op, m.Key, m.Value))
		}
	}

	if len(got) != len(want) {
		t.Errorf("got %d messages, want %d", len(got), len(want))
	}
	for i := range min(len(got), len(want)) {
		if got[i] != want[i] {
			t.Errorf("got\n\t%s\nwant\n\t%s", got[i], want[i])
		}
	}
}

// wantSameChanges fails unless both forms gave the same changes.
func wantSameChanges(t *testing.T, text, binary []source.Change) {
	t.Helper()
	if len(text) != len(binary) {
		t.Fatalf("got %d changes from binary, want %d as from text", len(binary), len(text))
	}

	same := func(a, b source.Value) bool { return a.Kind == b.Kind && bytes.Equal(a.Bytes, b.Bytes) }
	for i := range text {
		if !slices.EqualFunc(text[i].New, binary[i].New, same) || !slices.EqualFunc(text[i].Old, binary[i].Old, same) {
			t.Errorf("%s: got %q %q from binary, want %q %q as from text",
				text[i].Table.Name, binary[i].New, binary[i].Old, text[i].New, text[i].Old)
		}
	}
}

func TestStream_SkipsUpdateOfOnlyIgnoredColumnsIfReplicaIdentityIsFull(t *testing.T) {
	tier.Set(t, tier.Integration)
	const columns = " (id int PRIMARY KEY, name text, body text, updated_at timestamptz, seen int)"
	r := newDualFormatReader(t,
		"CREATE TABLE items"+columns, "ALTER TABLE items ALTER body SET STORAGE EXTERNAL, REPLICA IDENTITY FULL",
		"CREATE TABLE logged_less"+columns,
		"CREATE TABLE plain (id int PRIMARY KEY, name text)",
		"ALTER TABLE plain REPLICA IDENTITY FULL")

	r.run(t,
		"INSERT INTO items VALUES (1, 'a', repeat('k', 2600), '2026-11-21', 0)",
		// Ignored, although the new row lacks the unchanged body.
		"UPDATE items SET updated_at = now()",
		"UPDATE items SET updated_at = NULL, name = name", // ignored
		"UPDATE items SET name = NULL, updated_at = now()",
		"UPDATE items SET name = '', updated_at = now()",
		"UPDATE items SET body = repeat('l', 2600)",
		"UPDATE items SET seen = 1", // in the payload, so ignoring it has no effect
		"UPDATE items SET id = 2",
		"INSERT INTO items SELECT n, 'n', 'n' FROM generate_series(3, 4) n",
		"UPDATE items SET updated_at = now() WHERE id > 2",
		"DELETE FROM items WHERE id > 2",
		"INSERT INTO logged_less VALUES (1)", "UPDATE logged_less SET updated_at = now()",
		"INSERT INTO plain VALUES (1)", "UPDATE plain SET name = name",
	)

	payload := []route.Column{{Name: "id", Source: "id"}, {Name: "seen", Source: "seen"}}
	rules := []route.Rule{
		{Match: "public.plain", Ignore: []string{"updated_at"}}, // which it does not have
		{Match: "public.*", Payload: payload, Ignore: []string{"updated_at", "seen"}},
	}
	router, err := route.New("shop", rules, route.Encoding{})
	if err != nil {
		t.Fatal(err)
	}

	want := []string{
		`c 1 {"id":1,"seen":0}`,
		`u 1 {"id":1,"seen":0}`, `u 1 {"id":1,"seen":0}`, `u 1 {"id":1,"seen":0}`, `u 1 {"id":1,"seen":1}`,
		`d 1 {"id":1,"seen":1}`, `c 2 {"id":2,"seen":1}`,
		`c 3 {"id":3,"seen":null}`, `c 4 {"id":4,"seen":null}`, `d 3 {"id":3,"seen":null}`, `d 4 {"id":4,"seen":null}`,
		`c 1 {"id":1,"seen":null}`, `u 1 {"id":1,"seen":null}`,
		`c 1 {"id":1}`, `u 1 {"id":1}`,
	}
	const moves = 1 // an update of the key is one change and two messages
	for _, binary := range []bool{false, true} {
		wantMessages(t, rules, route.Encoding{}, r.changes(t, router, binary, len(want)-moves), want)
	}
}

package postgres_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// These tests have their own servers, because a transaction in any database holds back a horizon.

// observeHorizon opens a stream, and returns the horizon that it observes.
func (db *database) observeHorizon(t *testing.T, s *postgres.Source) source.Horizon {
	t.Helper()
	memory := sourcetest.NewState()
	head, err := s.PrepareFirstStart(t.Context(), memory)
	if err != nil {
		t.Fatal(err)
	}
	return db.observeHorizonFrom(t, s, head, memory.AfterPipelineRestart())
}

func (db *database) observeHorizonFrom(
	t *testing.T, s *postgres.Source, from source.Position, memory *sourcetest.FakeState,
) source.Horizon {
	t.Helper()
	p := openRecorder(t, s, from, memory)
	eventually(t, func() bool { return s.CurrentHorizon() != "" })
	db.closeRecorder(t, p)
	return s.CurrentHorizon()
}

// recentRows returns the recent rows, sorted, and how many pages they took.
func recentRows(t *testing.T, s *postgres.Source, page source.RecentPage) (rows string, pages int) {
	t.Helper()
	connected, err := s.Read(t.Context())
	reader, ok := connected.(source.RecentReader)
	if err != nil || !ok {
		t.Fatalf("got %T and %v, want a reader of recent rows", connected, err)
	}
	defer func() { _ = connected.Close() }()

	var all []string
	for more := true; more; pages++ {
		var b source.Batch
		progress, err := reader.NextRecent(t.Context(), page, &b)
		if err != nil || len(b.Changes) > page.Limit {
			t.Fatalf("%s: got %d rows and %v, want at most %d", page.Table, len(b.Changes), err, page.Limit)
		}
		for _, c := range b.Changes {
			var values []string
			for _, v := range c.New {
				values = append(values, string(v.Bytes))
			}
			all = append(all, strings.Join(values, ":"))
		}
		page.After = progress.Last
		more = progress.More
	}
	slices.Sort(all)
	return strings.Join(all, " "), pages
}

func TestNextRecent_FindsRowsCommittedAfterHorizon(t *testing.T) {
	tier.Set(t, tier.Postgres)
	url := startServer(t, nil).url("postgres")
	db := connectTo(t, url,
		"CREATE TABLE items (id int PRIMARY KEY, parent int)",
		"INSERT INTO items SELECT generate_series(1, 100), 0",
		"CREATE TABLE child () INHERITS (items)",
		"CREATE TABLE parts (id int PRIMARY KEY) PARTITION BY RANGE (id)",
		"CREATE TABLE low PARTITION OF parts FOR VALUES FROM (0) TO (10)",
		"CREATE TABLE high PARTITION OF parts DEFAULT",
		"INSERT INTO parts VALUES (1), (11)",
		"CREATE TABLE large (id int PRIMARY KEY, pad text) WITH (fillfactor = 10)",
		"INSERT INTO large SELECT generate_series(1, 2500), repeat('x', 700)",
		"CREATE TABLE rewritten (LIKE large INCLUDING ALL) WITH (fillfactor = 10)",
		"INSERT INTO rewritten SELECT * FROM large LIMIT 300",
		"CREATE TABLE empty (id int PRIMARY KEY)")

	selector := columns{
		"public.items": nil, "public.parts": nil, "public.large": nil, "public.rewritten": nil, "public.empty": nil,
	}
	s := db.newSource(t, selector)
	memory := sourcetest.NewState()
	head, err := s.PrepareFirstStart(t.Context(), memory)
	if err != nil {
		t.Fatal(err)
	}

	open := connectTo(t, url, "BEGIN", "UPDATE items SET parent = 1 WHERE id = 1", "SAVEPOINT a",
		"UPDATE items SET parent = 2 WHERE id = 2")
	since := db.observeHorizonFrom(t, s, head, memory.AfterPipelineRestart())
	open.run(t, "SAVEPOINT b", "UPDATE items SET parent = 3 WHERE id = 3", "ROLLBACK TO b",
		"INSERT INTO items VALUES (104, 4)", "COMMIT")
	db.run(t,
		"INSERT INTO child VALUES (200)",
		"INSERT INTO parts VALUES (2), (3), (12), (13)",
		"UPDATE large SET pad = '' WHERE id IN (1, 1025, 2500)",
		"UPDATE rewritten SET pad = pad",
		"VACUUM FREEZE items",
		"CREATE ROLE reader LOGIN",
		"GRANT SELECT ON items, parts, large, rewritten, empty TO reader")

	s = (&database{url: strings.Replace(url, "postgres@", "reader@", 1), conn: db.conn}).newSource(t, selector)
	for table, want := range map[string]string{
		"public.items": "104:4 1:1 2:2", "public.parts": "12 13 2 3",
		"public.large": "1 1025 2500", "public.rewritten": "", "public.empty": "",
	} {
		for _, limit := range []int{1, 2, 3, 100} {
			got, pages := recentRows(t, s, source.RecentPage{
				Table: table, Since: since, Columns: []string{"parent"}, Limit: limit,
			})
			if got != want || table == "public.large" && pages < 3 {
				t.Errorf("%s in pages of %d rows: got %q in %d pages, want %q, and bounded pages",
					table, limit, got, pages, want)
			}
		}
	}
}

func TestNextRecent_SurvivesWraparoundOfTransactionIDs(t *testing.T) {
	tier.Set(t, tier.Postgres)
	const wrapsAfter = 100
	server := startServer(t, map[string]string{"autovacuum": "off"})
	url := server.url("postgres")

	// Row 1 keeps an xmin that is numerically above the first IDs of the next epoch.
	connectTo(t, url, "CREATE TABLE items (id int PRIMARY KEY)", "INSERT INTO items VALUES (1)", "VACUUM FREEZE")
	dir := query(t, url, "SHOW data_directory")
	next := fmt.Sprint(int64(1<<32 - wrapsAfter))
	server.stop(t)
	out, err := server.Command(t.Context(), "pg_resetwal", "-x", next, "-u", next, "-D", dir).CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}

	segment := filepath.Join(dir, "pg_xact", "0FFF")
	if err := os.WriteFile(segment, make([]byte, 256<<10), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(segment, 0o666); err != nil { // the server may run as another user
		t.Fatal(err)
	}
	server.start(t)

	db := connectTo(t, url, "INSERT INTO items VALUES (2)")
	s := db.newSource(t, columns{"public.items": nil})
	since := db.observeHorizon(t, s)

	db.run(t, "INSERT INTO items VALUES (3)")
	db.run(t, slices.Repeat([]string{"SELECT pg_current_xact_id()"}, wrapsAfter)...)
	db.run(t, "INSERT INTO items VALUES (4)")
	if got := query(t, url, "SELECT string_agg(id::text, ' ' ORDER BY xmin::text::bigint) FROM items"); got != "4 1 2 3" {
		t.Fatalf("got the rows %s in the order of xmin, want a wraparound before row 4", got)
	}

	_, position, _ := strings.Cut(string(since), "@")
	// The second horizon is an epoch old.
	for since, want := range map[source.Horizon]string{since: "3 4", source.Horizon("3@" + position): ""} {
		if got, _ := recentRows(t, s, source.RecentPage{Table: "public.items", Since: since, Limit: 10}); got != want {
			t.Errorf("since %s: got the rows %q, want %q", since, got, want)
		}
	}
}

func TestHorizonAt_ReturnsNewestHorizonBeforePosition(t *testing.T) {
	known := []source.Horizon{"20@7:1:0/200", "10@7:1:0/100", "30@7:2:0/300", "99@8:1:0/150", "unreadable"}
	for p, want := range map[source.Position]source.Horizon{
		"7:1:0/FF": "", "7:1:0/100": known[1], "7:1:0/400": known[0],
		"7:2:0/1FF": known[1], "7:2:0/300": known[2], "9:1:0/400": "", "": "",
	} {
		if got := new(postgres.Source).HorizonAt(known, p); got != want {
			t.Errorf("at %q: got %q, want %q", p, got, want)
		}
	}
}

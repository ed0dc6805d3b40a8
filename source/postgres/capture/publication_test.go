package capture

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source/postgres/catalog"
	"github.com/kafkasync/kafkasync/source/postgres/internal/pgtest"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

func TestFindPublication_ReadsFiltersAndColumnLists(t *testing.T) {
	tier.Set(t, tier.Integration)
	conn := pgtest.Connect(t,
		`CREATE SCHEMA s`,
		`CREATE TABLE s.a (id int PRIMARY KEY)`,
		`CREATE TABLE b (x int, id int PRIMARY KEY, y text)`,
		`CREATE TABLE c (id int PRIMARY KEY)`,
		`CREATE PUBLICATION "My pub" FOR TABLE b WHERE (id > 5)
			WITH (publish = 'insert, delete', publish_via_partition_root = true)`,
		`CREATE PUBLICATION lists FOR TABLE b (y, id), c`,
		`CREATE PUBLICATION schemas FOR TABLES IN SCHEMA s`, `CREATE PUBLICATION everything FOR ALL TABLES`,
	)

	_, found, err := catalog.List(t.Context(), conn, all)
	if err != nil || len(found) != 3 {
		t.Fatalf("got %v, %v, want three tables", found, err)
	}

	get := func(name string) *Publication {
		t.Helper()
		p, err := findPublication(t.Context(), conn, name)
		if err != nil || p == nil {
			t.Fatalf("%s: got %v, %v, want a publication", name, p, err)
		}
		return p
	}

	p := get("My pub")
	if !p.Insert || p.Update || !p.Delete || p.Truncate || !p.ViaRoot || p.AllTables || !p.Owned {
		t.Errorf("got %+v, want inserts and deletes by the root", p)
	}
	if m := p.member(found[0].OID); m == nil || m.Name != "public.b" || m.Filter != "(id > 5)" || m.Columns != nil {
		t.Errorf("got %+v, want public.b with its filter", m)
	}

	if m := get("lists").member(found[0].OID); m == nil || !slices.Equal(m.Columns, []string{"id", "y"}) {
		t.Errorf("got %+v, want the columns of the list", m)
	}

	for name, want := range map[string]string{
		"My pub": "public.b", "lists": "public.b public.c", "schemas": "s.a", "everything": "public.b public.c s.a",
	} {
		var covered []string
		for i := range found {
			if get(name).IncludesTable(&found[i]) {
				covered = append(covered, found[i].Name)
			}
		}
		if got := strings.Join(covered, " "); got != want {
			t.Errorf("%s: got the tables %q, want %q", name, got, want)
		}
	}

	if p, err := findPublication(t.Context(), conn, "none"); p != nil || err != nil {
		t.Errorf("got %v, %v, want no publication and no error", p, err)
	}
}

func TestCapturedTableID_ParsesOIDIfKeyNamesContainDelimiters(t *testing.T) {
	for _, key := range [][]string{{"id"}, {"a.7@", "[b]"}} {
		id, err := encodeCapturedTableID(publicationMembershipID('t', 16390, 16385, "742"), key)
		if err != nil {
			t.Fatal(err)
		}
		if got := parseOIDFromCapturedTableID(id); got != 16385 {
			t.Errorf("got table %d in %s, want 16385", got, id)
		}
	}
	if got := parseOIDFromCapturedTableID(`x["a.7@"]`); got != 0 {
		t.Errorf("got table %d in an id without one, want 0", got)
	}
}

// Postgres 18 rejects UPDATE and DELETE if the replica identity contains a generated column that
// the publication does not send.
func TestReplicaIdentity_GeneratedColumnMustBePublished(t *testing.T) {
	tier.Set(t, tier.Postgres)
	conn, err := pgx.Connect(t.Context(), devtest.DatabaseOnPostgres(t, devtest.SharedPostgresOfVersion(t, "18")))
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close(t.Context(), conn)

	run := func(sql string) error {
		_, err := conn.Exec(t.Context(), sql)
		return err
	}

	const columns = "(id int PRIMARY KEY, x int, g int NOT NULL GENERATED ALWAYS AS (x * 2) "
	for _, sql := range []string{
		"CREATE TABLE plain " + columns + "STORED)",
		"CREATE TABLE whole " + columns + "STORED)", "ALTER TABLE whole REPLICA IDENTITY FULL",
		"CREATE TABLE virtual " + columns + "VIRTUAL)", "ALTER TABLE virtual REPLICA IDENTITY FULL",
		"CREATE TABLE keyed " + columns + "STORED)",
		"CREATE UNIQUE INDEX g ON keyed (g)",
		"ALTER TABLE keyed REPLICA IDENTITY USING INDEX g",
		"INSERT INTO plain VALUES (1, 1)",
		"INSERT INTO whole VALUES (1, 1)",
		"INSERT INTO virtual VALUES (1, 1)",
		"INSERT INTO keyed VALUES (1, 1)",
	} {
		if err := run(sql); err != nil {
			t.Fatalf("%s: %v", sql, err)
		}
	}

	publisher := &Publisher{Name: "p", selector: pgtest.PrimaryKeys{}}
	for name, publication := range map[string]string{
		"by default":     "CREATE PUBLICATION p FOR TABLE plain, whole, virtual, keyed",
		"with generated": "CREATE PUBLICATION p FOR TABLE plain, whole, virtual, keyed WITH (publish_generated_columns = stored)",
		"with a list":    "CREATE PUBLICATION p FOR TABLE plain, whole, virtual, keyed (id, x, g)",
	} {
		t.Run(name, func(t *testing.T) {
			if err := run(publication); err != nil {
				t.Fatal(err)
			}
			defer func() {
				if err := run("DROP PUBLICATION p"); err != nil {
					t.Error(err)
				}
			}()

			_, found, err := catalog.List(t.Context(), conn, all)
			if err != nil {
				t.Fatal(err)
			}
			p, err := findPublication(t.Context(), conn, "p")
			if err != nil {
				t.Fatal(err)
			}
			p.AllowPublishedGeneratedColumns(found)

			for i := range found {
				// Compare with the result of an UPDATE by the application.
				refused := run("UPDATE " + found[i].QuotedName() + " SET id = id")
				got := publisher.requirePublishable(p, &found[i])
				if broken := got != nil && strings.Contains(got.Error(), "generated column"); broken != (refused != nil) {
					t.Errorf("%s: got %v, want an error exactly if the server has one: %v", found[i].Name, got, refused)
				}
			}
		})
	}
}

// Each statement locks the tables that it names, and the shared lock table is limited.
func TestPublication_AddsAndRemovesManyTablesInSeveralTransactions(t *testing.T) {
	tier.Set(t, tier.Integration)
	const many = tablesPerStatement + 1
	conn := pgtest.Connect(t,
		fmt.Sprintf("DO $$ BEGIN FOR n IN 1..%d LOOP EXECUTE format('CREATE TABLE t%%s ()', n); END LOOP; END $$", many))

	_, found, err := catalog.List(t.Context(), conn, all)
	if err != nil {
		t.Fatal(err)
	}
	if got := server.JoinStatements(createPublicationSQL("many", found)); strings.Count(got, "\n") != 1 {
		t.Errorf("got %d line breaks, want two statements on a line each", strings.Count(got, "\n"))
	}

	publisher := NewPublisher(server.Config{Slot: "unused", Publication: "many"}, conn.Config(), pgtest.Select(pgtest.Columns{}))
	if err := publisher.createPublicationIfAllowed(t.Context(), conn, found); err != nil {
		t.Fatal(err)
	}

	var published, maxPerTransaction int
	const sql = "SELECT sum(n), max(n) FROM (SELECT count(*) AS n FROM pg_publication_rel GROUP BY xmin::text) AS transactions"
	err = conn.QueryRow(t.Context(), sql).Scan(&published, &maxPerTransaction)
	if err != nil || published != many || maxPerTransaction != tablesPerStatement {
		t.Errorf("got %d tables, up to %d in one transaction, %v; want %d, up to %d",
			published, maxPerTransaction, err, many, tablesPerStatement)
	}

	// Take the lock that VACUUM takes.
	busy := pgtest.ConnectTo(t, conn.Config().ConnString(), "BEGIN", "LOCK TABLE t1 IN SHARE UPDATE EXCLUSIVE MODE")
	if err := publisher.shrinkPublication(t.Context(), conn); err != nil {
		t.Fatalf("got %v, want the tables left that are locked", err)
	}

	if _, err := busy.Exec(t.Context(), "ROLLBACK"); err != nil {
		t.Fatal(err)
	}
	if err := publisher.shrinkPublication(t.Context(), conn); err != nil {
		t.Fatal(err)
	}

	err = conn.QueryRow(t.Context(), "SELECT count(*) FROM pg_publication_rel").Scan(&published)
	if err != nil || published != many-tablesPerStatement {
		t.Errorf("got %d tables left and %v, want %d", published, err, many-tablesPerStatement)
	}
}

func all(string) bool { return true }

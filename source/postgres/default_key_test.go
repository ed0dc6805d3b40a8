package postgres_test

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// mediaSchema has a table without a primary key, whose index has another order than its columns.
const mediaSchema = `CREATE TABLE media (id int NOT NULL, project int NOT NULL, code int NOT NULL);
	CREATE UNIQUE INDEX media_key ON media (project, id); CREATE UNIQUE INDEX media_code ON media (code, id);
	ALTER TABLE media REPLICA IDENTITY USING INDEX media_key`

func routerOfMedia(t *testing.T, key ...string) *route.Router {
	t.Helper()
	router, err := route.New("shop", []route.Rule{{Match: "public.media", Key: key}}, route.Encoding{})
	must(t, err)
	return router
}

// The columns of a message are also those of a document's id.
func TestDefaultKey_IsReplicaIdentityIndexUnlessRuleHasKey(t *testing.T) {
	tier.Set(t, tier.Integration)

	for name, tt := range map[string]struct {
		key     []string
		columns string
		want    string
	}{
		"no key":                 {nil, "[project id]", "project=7 id=1"},
		"a key in another order": {[]string{"id", "project"}, "[id project]", "id=1 project=7"},
		"a key of fewer columns": {[]string{"id"}, "[id]", "id=1"},
	} {
		t.Run(name, func(t *testing.T) {
			db := newDatabase(t, mediaSchema, "CREATE UNIQUE INDEX ON media (id)")
			router := routerOfMedia(t, tt.key...)
			p := db.startStream(t, router)

			db.run(t, "INSERT INTO media VALUES (1, 7, 0)", "DELETE FROM media")
			p.wantLines(t, "public.media c "+tt.want, "public.media d <- "+tt.want)

			described, err := db.newSource(t, router).Describe(t.Context(), []string{"public.media"})
			must(t, err)
			d := described["public.media"]
			if got, err := router.WantedColumns("public.media", d.Columns, d.PrimaryKey); fmt.Sprint(got) != tt.columns {
				t.Errorf("got the columns %v and %v from the catalog, want %s", got, err, tt.columns)
			}
		})
	}
}

func TestDefaultKey_GivesWayToKeyThatRuleGetsLater(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, mediaSchema)
	p := db.startStream(t, routerOfMedia(t))
	db.closeRecorder(t, p)

	p = db.resumeStream(t, routerOfMedia(t, "id"), p)
	db.run(t, "INSERT INTO media VALUES (1, 7, 0)")
	p.wantLines(t, "public.media c id=1")
}

func TestDefaultKey_OtherIndexResendsTable(t *testing.T) {
	tier.Set(t, tier.Postgres)
	t.Parallel()
	db := newDatabase(t, mediaSchema)
	p := db.startStream(t, routerOfMedia(t))
	db.run(t, "INSERT INTO media VALUES (1, 7, 3)")
	p.wantLines(t, "public.media c project=7 id=1")

	db.run(t, "ALTER TABLE media REPLICA IDENTITY USING INDEX media_code", "DELETE FROM media")
	p.wantLines(t, "public.media c project=7 id=1", "public.media d <- code=3 id=1")
	awaitVerdicts(t, db, p)
	awaitGap(t, p.memory, "public.media")
}

func TestManual_RecipeLetsUneditedMigrationPass(t *testing.T) {
	tier.Set(t, tier.Postgres)
	t.Parallel()

	page, err := os.ReadFile("../../docs/reference/postgres.md")
	must(t, err)
	_, section, _ := strings.Cut(string(page), "\n### If you cannot edit the migration")
	section, _, _ = strings.Cut(section, "\n#")
	steps := regexp.MustCompile(`ALTER TABLE reports [^;]*;`).FindAllString(section, -1)
	if len(steps) != 2 {
		t.Fatalf("got the statements %q in the manual, want one before the migration and one after it", steps)
	}

	db := newDatabase(t, "CREATE TABLE reports (id int, day int, PRIMARY KEY (id, day))", "INSERT INTO reports VALUES (1, 1), (1, 2)")
	p := db.startStream(t, columns{"public.reports": nil})

	const migration = "ALTER TABLE reports DROP CONSTRAINT reports_pkey; DELETE FROM reports WHERE day > 1; " +
		"ALTER TABLE reports ADD PRIMARY KEY (id)"
	_, err = db.conn.Exec(t.Context(), migration)
	if message := regexp.MustCompile(`cannot delete .* deletes`).FindString(fmt.Sprint(err)); message == "" || !strings.Contains(section, message) {
		t.Fatalf("got %v from the migration, want the error that the manual quotes", err)
	}

	db.run(t, steps[0], migration, steps[1])
	awaitVerdicts(t, db, p)
	awaitGap(t, p.memory, "public.reports")

	db.run(t, "INSERT INTO reports VALUES (2, 1)")
	p.wantLines(t, "public.reports c id=2")
}

package e2e_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// shapesSchema is valid on all three databases. games has no primary key, and on Postgres notes
// keeps the default replica identity.
const shapesSchema = `CREATE TABLE teams (id BIGINT PRIMARY KEY, parent_id BIGINT, name VARCHAR(20));
	CREATE TABLE players (id BIGINT PRIMARY KEY, team_id INT, name VARCHAR(20));
	CREATE TABLE games (id BIGINT, home_id BIGINT, away_id BIGINT);
	CREATE TABLE notes (id BIGINT PRIMARY KEY, team_id BIGINT);
	CREATE TABLE seasons (id BIGINT PRIMARY KEY, name VARCHAR(20));
	CREATE TABLE coaches (id BIGINT PRIMARY KEY, name VARCHAR(20));
	CREATE INDEX of_parent ON teams (parent_id);
	CREATE INDEX of_team ON players (team_id);
	CREATE INDEX of_note ON notes (team_id);
	CREATE INDEX of_home ON games (home_id); CREATE INDEX of_away ON games (away_id);
	CREATE VIEW listed AS SELECT id, name AS text FROM teams WHERE name IS NOT NULL;
	INSERT INTO seasons VALUES (1, 'first'); INSERT INTO coaches VALUES (1, 'first')`

// queryShape is a store whose query returns the columns id and text.
type queryShape struct {
	table, query string
	reconciled   bool // if false, no change may need a pass
}

func queryShapes(postgres bool) map[string]queryShape {
	shapes := map[string]queryShape{
		"or": {
			table: "teams",
			query: `SELECT t.id, CONCAT('n', (SELECT COUNT(*) FROM games g ` +
				`WHERE g.home_id = t.id OR g.away_id = t.id)) AS text FROM teams t`,
		},
		"union": {
			table: "teams",
			query: `SELECT t.id, CONCAT('n', (SELECT COUNT(*)
				FROM (SELECT home_id AS team_id FROM games UNION ALL SELECT team_id FROM players) u
				WHERE u.team_id = t.id)) AS text FROM teams t`,
		},
		"notexists": {
			table: "players",
			query: `SELECT p.id, p.name AS text FROM players p
				WHERE NOT EXISTS (SELECT 1 FROM games g JOIN teams t ON t.id = g.away_id
				WHERE g.home_id = p.team_id AND t.parent_id = 1)`,
		},
		"latest": {
			table: "teams",
			query: `SELECT t.id, COALESCE(l.name, '') AS text FROM teams t LEFT JOIN
				(SELECT team_id, name, ROW_NUMBER() OVER (PARTITION BY team_id ORDER BY id DESC) AS n FROM players) l
				ON l.team_id = t.id AND l.n = 1`,
		},
		"parent": {
			table: "teams",
			query: `SELECT t.id, CONCAT(t.name, '/', COALESCE(p.name, '')) AS text ` +
				`FROM teams t LEFT JOIN teams p ON p.id = t.parent_id`,
		},
		"squads": {
			table: "teams",
			query: `SELECT t.id, CONCAT('n', COUNT(p.id)) AS text ` +
				`FROM teams t LEFT JOIN players p ON p.team_id = t.id GROUP BY t.id`,
		},
		"members": {
			table: "players",
			query: `SELECT p.id, CONCAT(p.name, '/', t.name) AS text FROM players p JOIN teams t ON t.id = p.team_id`,
		},
		"view": {table: "teams", query: `SELECT * FROM listed`},
		"season": {
			table:      "teams",
			query:      `SELECT t.id, (SELECT MAX(name) FROM seasons) AS text FROM teams t`,
			reconciled: true,
		},
		"noted": {
			table: "teams",
			query: `SELECT t.id, CONCAT('n', (SELECT COUNT(*) FROM notes n WHERE n.team_id = t.id)) AS text ` +
				`FROM teams t`,
			reconciled: postgres,
		},
	}

	if postgres {
		shapes["latest"] = queryShape{
			table: "teams",
			query: `SELECT t.id, COALESCE(l.name, '') AS text FROM teams t LEFT JOIN
				(SELECT DISTINCT ON (name) name, team_id FROM players ORDER BY name, id DESC) l
				ON l.team_id = t.id AND l.name = 'p1'`,
		}
	}
	return shapes
}

// shapesFixture is a node whose config file has stores in Redis, and no tables.
type shapesFixture struct {
	*sandbox
	t      *testing.T
	db     *sourceDB
	r      *rand.Rand
	shapes map[string]queryShape
	cache  *goredis.Client
	node   *node
}

// run restarts the node with the stores of f.shapes.
func (f *shapesFixture) run() {
	if f.node != nil {
		f.node.kill(f.t)
	}

	text, _, _ := strings.Cut(withoutBackgroundPasses(f.db.pipeline("none")), "  tables:")
	f.rewrite(f.t, kafkaSection(devtest.Kafka(f.t).Brokers(), 1), text)

	text = "stores:\n"
	for _, name := range slices.Sorted(maps.Keys(f.shapes)) {
		s := f.shapes[name]
		text += fmt.Sprintf("- {name: %s, table: %s.%s, query: %q, redis: {url: %q, prefix: '%s:%[1]s:'}}\n",
			name, f.db.schema, s.table, s.query, devtest.Redis(f.t).URL(), f.name)
	}

	f.write(f.t, readFile(f.t, f.file)+text)
	f.node = f.start(f.t)
}

// change replaces, updates or deletes random rows of all tables.
func (f *shapesFixture) change(count int) {
	var script []string
	for range count {
		id, a, b := 1+f.r.IntN(12), 1+f.r.IntN(12), 1+f.r.IntN(12)
		table := []struct{ name, row, set string }{
			{"teams", fmt.Sprintf("%d, 't%d'", a%4, b), fmt.Sprintf("name = 't%d'", b)},
			{"players", fmt.Sprintf("%d, 'p%d'", a, b%3), fmt.Sprintf("team_id = %d", a)},
			{"games", fmt.Sprintf("%d, %d", a, b), fmt.Sprintf("away_id = %d", a)},
			{"notes", strconv.Itoa(a), fmt.Sprintf("team_id = %d", a)},
		}[f.r.IntN(4)]

		remove := fmt.Sprintf("DELETE FROM %s WHERE id = %d", table.name, id)
		replace := fmt.Sprintf("%s; INSERT INTO %s VALUES (%d, %s)", remove, table.name, id, table.row)
		update := fmt.Sprintf("UPDATE %s SET %s WHERE id = %d", table.name, table.set, id)
		script = append(script, "BEGIN; "+[]string{replace, replace, update, update, remove}[f.r.IntN(5)]+"; COMMIT")
	}
	f.db.exec(strings.Join(script, ";"))
}

// awaitEqual waits until the stores have what their queries return: all of them, or only those that
// need no pass.
func (f *shapesFixture) awaitEqual(after string, all bool) {
	f.t.Helper()
	eventually(f.t, 2*time.Minute, func() string {
		for name, s := range f.shapes {
			if s.reconciled && !all {
				continue
			}
			want, err := f.db.rows(f.t.Context(), s.query)
			if err != nil {
				return err.Error()
			}

			got := map[int64]string{}
			for id := range int64(13) {
				var doc struct{ Text string }
				text := f.cache.Get(f.t.Context(), fmt.Sprint(f.name, ":", name, ":", id)).Val()
				if json.Unmarshal([]byte(text), &doc) == nil {
					got[id] = doc.Text
				}
			}

			if !maps.Equal(got, want) {
				return fmt.Sprintf("after %s, store %s: got %v, want %v", after, name, got, want)
			}
		}
		return ""
	})
}

// awaitCoachesCaptured waits until the pipeline covers the table coaches, or until it does not.
func (f *shapesFixture) awaitCoachesCaptured(want bool) {
	f.t.Helper()
	eventually(f.t, time.Minute, func() string {
		status, err := f.fullStatus(f.t.Context())
		if err != nil {
			return err.Error()
		}
		p := status.Pipelines[0]
		if p.State != "streaming" || slices.Contains(p.Tables, f.db.schema+".coaches") != want {
			return fmt.Sprintf("the pipeline is %s with the tables %v, want coaches among them: %t",
				p.State, p.Tables, want)
		}
		return ""
	})
}

func TestStores_StayInSyncForAnyQueryShapeWithoutTableRules(t *testing.T) {
	tier.Set(t, tier.Stores)
	t.Parallel()
	for name, start := range sourceDBs() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			postgres := name == "postgres"
			l := &shapesFixture{
				sandbox: newSandbox(t, raceBuild, "", ""),
				t:       t,
				db:      start(t),
				r:       rand.New(rand.NewPCG(tier.Seed(t), 37)),
				shapes:  queryShapes(postgres),
			}
			l.cache = goredis.NewClient(&goredis.Options{Addr: devtest.Redis(t).Addr()})
			t.Cleanup(func() { noError(t, l.cache.Close()) })

			l.db.exec(shapesSchema)
			if postgres {
				l.db.exec("ALTER TABLE teams REPLICA IDENTITY FULL; ALTER TABLE players REPLICA IDENTITY FULL; " +
					"ALTER TABLE games REPLICA IDENTITY FULL")
			}

			l.change(150)
			l.run()
			l.awaitStores(t, "all following", func(all []api.Store) bool {
				return len(all) == len(l.shapes) && !slices.ContainsFunc(all, func(s api.Store) bool {
					return s.State != api.StoreFollowing
				})
			})

			for range 30 {
				l.change(3)
				l.awaitEqual("random changes", false)
			}
			l.checkNoPassNeeded()

			// The node is killed with lookups queued in memory, and restarts with a query that has
			// a new join.
			former := l.shapes["squads"]
			l.shapes["squads"] = queryShape{
				table: "teams",
				query: "SELECT t.id, COALESCE(c.name, '') AS text " +
					"FROM teams t LEFT JOIN coaches c ON c.id = t.parent_id",
			}
			l.db.exec("UPDATE seasons SET name = 'second'; " +
				"CREATE OR REPLACE VIEW listed AS SELECT id, name AS text FROM teams WHERE id > 6")
			l.change(50)
			l.run()
			l.awaitEqual("a crash, a replaced view and a new join", true)
			l.awaitCoachesCaptured(true)

			l.db.exec("UPDATE coaches SET name = 'second'; INSERT INTO coaches VALUES (2, 'third')")
			l.awaitEqual("changes of the new table", true)

			// with backfill: off, this would stop the pipeline if the table had a rule
			if !postgres {
				l.db.exec("SET binlog_format = STATEMENT; UPDATE coaches SET name = 'fourth'; SET binlog_format = ROW")
				l.awaitEqual("a statement in the binlog", true)
			}

			l.shapes["squads"] = former
			l.run()
			l.awaitCoachesCaptured(false)
			l.change(20)
			l.awaitEqual("the loss of the join", true)
			l.checkNoPassNeeded("view", "squads")

			if postgres {
				rows, err := l.db.rows(t.Context(),
					"SELECT 1, tablename::text FROM pg_publication_tables WHERE tablename = 'coaches'")
				if err != nil || len(rows) > 0 {
					t.Errorf("got %v and %v, want coaches removed from the publication", rows, err)
				}
				l.dropAllStores()
			}
		})
	}
}

// dropAllStores leaves only a store whose query fails. The pipeline has no table then, and must
// keep its slot moving.
func (f *shapesFixture) dropAllStores() {
	f.t.Helper()
	former := f.shapes
	f.shapes = map[string]queryShape{"broken": {table: "teams", query: "SELECT id, missing AS text FROM teams"}}
	f.run()

	for name := range former {
		eventually(f.t, time.Minute, func() string {
			if _, stderr, code := f.command(f.t, "store", "drop", name, "--yes"); code != 0 {
				return stderr
			}
			return ""
		})
	}

	eventually(f.t, time.Minute, func() string {
		status, err := f.fullStatus(f.t.Context())
		if err != nil {
			return err.Error()
		}
		if p := status.Pipelines[0]; p.State != "streaming" || len(p.Tables) > 0 {
			return fmt.Sprintf("the pipeline is %s with the tables %v (%s), want it streaming without any",
				p.State, p.Tables, p.Error)
		}
		return ""
	})
}

// checkNoPassNeeded checks that messages alone have kept the traced stores current, and that the
// status tells them from the others.
func (f *shapesFixture) checkNoPassNeeded(except ...string) {
	f.t.Helper()
	status, err := f.fullStatus(f.t.Context())
	if err != nil {
		f.t.Fatal(err)
	}

	for _, s := range status.Stores {
		if slices.Contains(except, s.Name) {
			continue
		}
		reconciled := slices.ContainsFunc(s.Tables, func(one api.StoreTable) bool {
			return one.Mode == api.TableReconciled
		})
		want := f.shapes[s.Name].reconciled
		if reconciled != want || len(s.Tables) == 0 || !want && s.Reconciliation != nil {
			f.t.Errorf("store %s: got the tables %+v and the passes %+v, want reconciled: %t",
				s.Name, s.Tables, s.Reconciliation, want)
		}
	}
}

func readFile(t testing.TB, name string) string {
	t.Helper()
	text, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

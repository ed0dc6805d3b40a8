package postgres_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
)

// selectorFromRules returns a selector for the rules of a config file. Each rule is "match
// key payload", with the columns separated by commas, and "-" for the default.
func selectorFromRules(t *testing.T, rules ...string) source.Selector {
	t.Helper()
	var all []route.Rule
	for _, text := range rules {
		part := strings.Fields(text)
		rule := route.Rule{Match: part[0]}
		if part[1] != "-" {
			rule.Key = strings.Split(part[1], ",")
		}
		if part[2] != "-" {
			for name := range strings.SplitSeq(part[2], ",") {
				rule.Payload = append(rule.Payload, route.Column{Name: name, Source: name})
			}
		}
		all = append(all, rule)
	}

	router, err := route.New("shop", all, route.Encoding{})
	if err != nil {
		t.Fatal(err)
	}
	return router
}

// A deployment migrates the database, often in one transaction, while no stream is open. Then the
// WAL is older than the tables and the config file.
func TestStream_ReadsWALFromBeforeMigration(t *testing.T) {
	tier.Set(t, tier.Integration)
	const region = "CREATE TABLE t (id int, region text, PRIMARY KEY (region, id)) PARTITION BY LIST (region)"
	for _, c := range []struct {
		name          string
		schema        []string
		before, after []string // rules of the config file
		work          string
		want          []string
	}{
		{
			"a partition that was dropped",
			[]string{region, "CREATE TABLE eu PARTITION OF t FOR VALUES IN ('eu')"},
			[]string{"public.* - -"},
			[]string{"public.* - -"},
			"INSERT INTO t VALUES (1, 'eu'); DROP TABLE eu",
			[]string{"public.t c region=eu id=1"},
		},
		{
			"a partition that another rule would match",
			[]string{
				"CREATE TABLE t (id int NOT NULL, region text) PARTITION BY LIST (region)",
				"CREATE TABLE eu PARTITION OF t FOR VALUES IN ('eu')",
				"ALTER TABLE t REPLICA IDENTITY FULL", "ALTER TABLE eu REPLICA IDENTITY FULL",
			},
			[]string{"public.t id id", "public.* - -"},
			[]string{"public.t id id", "public.* - -"},
			"INSERT INTO t VALUES (1, 'eu'); UPDATE t SET id = 2; TRUNCATE t",
			[]string{"public.t c id=1", "public.t u id=2 <- id=1", "public.t t"},
		},
		{
			"a primary key that was dropped for a moment",
			[]string{"CREATE TABLE t (id int PRIMARY KEY)"},
			[]string{"public.* - -"},
			[]string{"public.* - -"},
			"ALTER TABLE t DROP CONSTRAINT t_pkey; INSERT INTO t VALUES (1); ALTER TABLE t ADD PRIMARY KEY (id); UPDATE t SET id = 2",
			[]string{"public.t c id=1", "public.t u id=2 <- id=1"},
		},
		{
			"a primary key of two columns that was replaced",
			[]string{"CREATE TABLE t (group_id int, user_id int, PRIMARY KEY (user_id, group_id))"},
			[]string{"public.* - -"},
			[]string{"public.* - -"},
			"INSERT INTO t VALUES (1, 2); ALTER TABLE t DROP CONSTRAINT t_pkey, ADD COLUMN id serial PRIMARY KEY; INSERT INTO t VALUES (3, 4)",
			[]string{"public.t c user_id=2 group_id=1", "public.t c id=2"},
		},
		{
			"a key column that was renamed in a table that logs whole rows",
			[]string{"CREATE TABLE t (id int PRIMARY KEY)", "ALTER TABLE t REPLICA IDENTITY FULL"},
			[]string{"public.* - -"},
			[]string{"public.* - -"},
			"INSERT INTO t VALUES (1); ALTER TABLE t RENAME id TO product_id; INSERT INTO t VALUES (2)",
			[]string{"public.t c id=1", "public.t c product_id=2"},
		},
		{
			"a column that was renamed",
			[]string{"CREATE TABLE t (id int PRIMARY KEY, slug text)"},
			[]string{"public.* - id,slug"},
			[]string{"public.* - id,permalink"},
			"INSERT INTO t VALUES (1, 'a'); ALTER TABLE t RENAME slug TO permalink; INSERT INTO t VALUES (2, 'b')",
			[]string{"public.t c id=1", "public.t c id=2 permalink=b"},
		},
		{
			"a column that was added",
			[]string{"CREATE TABLE t (id int PRIMARY KEY)"},
			[]string{"public.* - -"},
			[]string{"public.* - note,id"},
			"INSERT INTO t VALUES (1); ALTER TABLE t ADD note text; UPDATE t SET note = 'b'",
			[]string{"public.t c id=1", "public.t u note=b id=1"},
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			db := newDatabase(t, c.schema...)
			p := db.startStream(t, selectorFromRules(t, c.before...))
			db.closeRecorder(t, p)

			db.run(t, c.work)
			db.resumeStream(t, selectorFromRules(t, c.after...), p).wantLines(t, c.want...)
		})
	}
}

// The first start after a migration stores the new key column names. A later start may still have
// to read rows with the old names.
func TestStream_DecodesOldRowsAfterKeyColumnRename(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, "CREATE TABLE whole (id int PRIMARY KEY)", "ALTER TABLE whole REPLICA IDENTITY FULL",
		"CREATE TABLE pair (line int, tenant text, PRIMARY KEY (tenant, line))")
	p := db.startStream(t, selectorFromRules(t, "public.* - -"))
	db.closeRecorder(t, p)

	db.run(t,
		"INSERT INTO whole VALUES (1)",
		"INSERT INTO pair VALUES (1, 'a')",
		"ALTER TABLE whole RENAME id TO product_id",
		"ALTER TABLE pair RENAME line TO number")
	next := db.resumeStream(t, selectorFromRules(t, "public.* - -"), p)
	db.closeRecorder(t, next)

	openRecorder(t, db.newSource(t, selectorFromRules(t, "public.* - -")), p.pos,
		next.memory.AfterPipelineRestart()).wantLines(t, "public.whole c id=1", "public.pair c tenant=a line=1")
}

func TestMigration_RecordsRowsAsMissedAfterPrimaryKeyIsDropped(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY)", "CREATE TABLE other (id int PRIMARY KEY)")
	p := db.startStream(t, selectorFromRules(t, "public.* - -"))
	db.closeRecorder(t, p)

	db.run(t, "ALTER TABLE t DROP CONSTRAINT t_pkey; INSERT INTO t VALUES (1)", "INSERT INTO other VALUES (2)")
	memory := p.memory.AfterPipelineRestart()
	openRecorder(t, db.newSource(t, selectorFromRules(t, "public.* - -")), p.pos,
		memory).wantLines(t, "public.other c id=2")

	for _, c := range memory.CapturedTables() {
		if interrupted := c.Until != ""; interrupted != (c.Table == "public.t") {
			t.Errorf("got %+v, want an open gap of public.t, and none of the other table", c)
		}
	}
}

func TestStream_CapturesPartitionedTableWithPrimaryKeysOnlyOnPartitions(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, "CREATE TABLE t (id int NOT NULL, at int, v int) PARTITION BY RANGE (at)",
		"CREATE TABLE t1 PARTITION OF t (PRIMARY KEY (id)) FOR VALUES FROM (1) TO (2)")
	p := db.startStream(t, selectorFromRules(t, "public.t id id,v"))

	db.run(
		t, "INSERT INTO t VALUES (1, 1, 0)",
		"CREATE TABLE t2 PARTITION OF t (PRIMARY KEY (id)) FOR VALUES FROM (2) TO (3)",
		"INSERT INTO t VALUES (2, 2, 0)",
		"CREATE TABLE t3 PARTITION OF t FOR VALUES FROM (3) TO (4); INSERT INTO t VALUES (7, 3, 0); ALTER TABLE t3 ADD PRIMARY KEY (id)",
		"UPDATE t SET id = 3 WHERE at = 1", "TRUNCATE t", "INSERT INTO t VALUES (2, 2, 0)", "DELETE FROM t WHERE at = 2",
	)
	p.wantLines(t, "public.t c id=1 v=0", "public.t c id=2 v=0", "public.t c id=7 v=0", "public.t u id=3 v=0 <- id=1",
		"public.t t", "public.t c id=2 v=0", "public.t d <- id=2")
}

// The server describes a partition only before its next row. Until then the decoder knows the key
// that it had before.
func TestStream_ContinuesAfterPrimaryKeyOfTablePartitionChanges(t *testing.T) {
	tier.Set(t, tier.Integration)
	for _, c := range []struct {
		name       string
		work, want []string
	}{
		{
			"detached",
			[]string{
				"ALTER TABLE t DETACH PARTITION t1; ALTER TABLE t1 DROP CONSTRAINT t1_pkey, ADD PRIMARY KEY (id)",
				"UPDATE t1 SET v = 1",
				"CREATE TABLE t3 PARTITION OF t FOR VALUES FROM (3) TO (4)",
				"INSERT INTO t VALUES (3, 3, 0)",
				"UPDATE t SET v = 1 WHERE at = 3",
			},
			[]string{"public.t1 u id=1", "public.t c id=3 at=3", "public.t u id=3 at=3"},
		},
		{
			"with its table",
			[]string{"ALTER TABLE t DROP CONSTRAINT t_pkey, ADD PRIMARY KEY (at, v)", "UPDATE t SET v = 1 WHERE at = 2"},
			[]string{"public.t u at=2 v=1 <- at=2 v=0"},
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			db := newDatabase(t, "CREATE TABLE t (id int, at int, v int, PRIMARY KEY (id, at)) PARTITION BY RANGE (at)",
				"CREATE TABLE t1 PARTITION OF t FOR VALUES FROM (1) TO (2)",
				"CREATE TABLE t2 PARTITION OF t FOR VALUES FROM (2) TO (3)")
			name := pgx.Identifier{db.conn.Config().Database}.Sanitize()
			// This publishes t1 immediately.
			db.run(t, "CREATE PUBLICATION "+name+" FOR ALL TABLES WITH (publish_via_partition_root = true)")
			p := db.startStream(t, selectorFromRules(t, "public.* - -"))

			db.run(t, "INSERT INTO t VALUES (1, 1, 0), (2, 2, 0)")
			db.run(t, c.work...)
			p.wantLines(t, append([]string{"public.t c id=1 at=1", "public.t c id=2 at=2"}, c.want...)...)
		})
	}
}

func TestMigration_DetectsPartitionWhoseReplicaIdentityLacksKey(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, "CREATE TABLE t (id int NOT NULL, at int, v int NOT NULL) PARTITION BY RANGE (at)",
		"CREATE TABLE t1 PARTITION OF t (PRIMARY KEY (id), UNIQUE (v)) FOR VALUES FROM (1) TO (2)",
		"CREATE TABLE t2 PARTITION OF t (PRIMARY KEY (id)) FOR VALUES FROM (2) TO (3)")
	p := db.startStream(t, selectorFromRules(t, "public.t id id"))

	db.run(t,
		"ALTER TABLE t1 REPLICA IDENTITY USING INDEX t1_v_key",
		"INSERT INTO t VALUES (1, 1, 0)",
		"INSERT INTO t VALUES (2, 2, 0)",
		"UPDATE t SET id = 3 WHERE id = 1")
	err := p.readUntilError(t)

	want := `the replica identity of public.t lacks column "id"`
	if kafkasync.ClassOf(err) != kafkasync.Stop || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want a stop with %q", err, want)
	}
}

// The error must list the table's current columns. With the columns from the WAL, the corrected
// config would be wrong again for later changes.
func TestStream_ListsCurrentColumnsInErrorAfterColumnRename(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY, slug text)")
	p := db.startStream(t, selectorFromRules(t, "public.t - id,slug"))

	db.run(t, "INSERT INTO t VALUES (1, 'a'); ALTER TABLE t RENAME slug TO permalink; INSERT INTO t VALUES (2, 'b')")
	err := p.readUntilError(t)
	want := "the table's columns are id, permalink"
	if kafkasync.ClassOf(err) != kafkasync.Stop || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want a stop with %q", err, want)
	}
}

// A deployment drops tables while no stream is open. Their last changes are still in the WAL.
func TestStream_DeliversRemainingChangesOfDroppedTable(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, "CREATE TABLE t (id int PRIMARY KEY)",
		"CREATE TABLE pair (line int, tenant text, PRIMARY KEY (tenant, line))",
		"CREATE TABLE whole (id int PRIMARY KEY, n int)", "ALTER TABLE whole REPLICA IDENTITY FULL")
	wanted := columns{"public.t": nil, "public.pair": nil, "public.whole": nil}
	p := db.startStream(t, wanted)
	db.closeRecorder(t, p)

	db.run(t,
		"INSERT INTO pair VALUES (1, 'a')",
		"INSERT INTO whole VALUES (1, 1)",
		"DROP TABLE pair",
		"DROP TABLE whole",
		"INSERT INTO t VALUES (1)")
	want := []string{"public.pair c tenant=a line=1", "public.whole c id=1", "public.t c id=1"}
	for range 2 {
		// The first stream confirms nothing, so the second one must still know the dropped tables.
		p = db.resumeStream(t, wanted, p)
		from := p.pos
		p.wantLines(t, want...)
		db.closeRecorder(t, p)
		p.pos = from
	}

	if got := covered(p.memory); !slices.Equal(got, []string{"public.t"}) {
		t.Errorf("got %q covered, want public.t alone", got)
	}
	if gaps := p.memory.Gaps(); len(gaps) != 0 {
		t.Errorf("got the gaps %+v, want none", gaps)
	}
}

func TestCapture_TracksOrderOfPrimaryKeyColumns(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, `CREATE TABLE pair (b int, "a""[b" int, PRIMARY KEY ("a""[b", b))`)
	p := db.startStream(t, columns{"public.pair": nil})

	order := func(want string) func() bool {
		return func() bool { return strings.HasSuffix(p.memory.CapturedTables()[0].ID, want) }
	}
	eventually(t, order(`["a\"[b","b"]`))

	// The new table makes refresh read the keys again.
	db.run(t, `ALTER TABLE pair DROP CONSTRAINT pair_pkey, ADD PRIMARY KEY (b, "a""[b")`, "CREATE TABLE another (id int)")
	eventually(t, order(`["b","a\"[b"]`))
	if gaps := p.memory.Gaps(); len(gaps) != 0 {
		t.Errorf("got the gaps %+v, want none", gaps)
	}
}

func TestMigration_RecordsMissedChangesWhenMessageKeysChange(t *testing.T) {
	tier.Set(t, tier.Integration)
	for _, c := range []struct {
		name  string
		work  string
		rules []string
		gap   bool
	}{
		{"another column", "ALTER TABLE t DROP CONSTRAINT t_pkey, ADD PRIMARY KEY (code)", []string{"public.* - -"}, true},
		{
			"another column under the old name",
			"ALTER TABLE t DROP COLUMN id; ALTER TABLE t RENAME code TO id; ALTER TABLE t ADD PRIMARY KEY (id)",
			[]string{"public.* - -"},
			true,
		},
		{"the same column under another name", "ALTER TABLE t RENAME id TO t_id", []string{"public.* - -"}, false},
		{
			"a rule with a key of its own", "ALTER TABLE t DROP CONSTRAINT t_pkey, ADD PRIMARY KEY (code)",
			[]string{"public.t id id", "public.* - -"},
			false,
		},
	} {
		for _, down := range []bool{false, true} {
			t.Run(c.name+map[bool]string{true: " while nobody reads"}[down], func(t *testing.T) {
				db := newDatabase(t,
					"CREATE TABLE t (id int PRIMARY KEY, code int NOT NULL)",
					"INSERT INTO t VALUES (1, 7)",
					"ALTER TABLE t REPLICA IDENTITY FULL")
				p := db.startStream(t, selectorFromRules(t, c.rules...))
				eventually(t, func() bool { return strings.HasSuffix(p.memory.CapturedTables()[0].ID, `["id"]`) })

				if down {
					db.closeRecorder(t, p)
				}
				db.run(t, c.work)
				if down {
					p = db.resumeStream(t, selectorFromRules(t, c.rules...), p)
				}

				awaitVerdicts(t, db, p)
				gaps := p.memory.Gaps()
				found := slices.ContainsFunc(gaps, func(g source.Gap) bool {
					return g.Table == "public.t" && strings.Contains(g.Cause, "new ids") && g.To != ""
				})
				if found != c.gap {
					t.Errorf("got the gaps %+v, want one of public.t: %t", gaps, c.gap)
				}
			})
		}
	}
}

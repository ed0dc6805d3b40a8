package mysql_test

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql"
)

// batchesAfter runs statements, and passes on the batches up to the end of the binlog.
func (db *database) batchesAfter(t *testing.T, p *streamReader, statements string, each func(*source.Batch)) {
	t.Helper()
	db.run(t, statements)

	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	reached, err := db.newSource(t, columns{}).NewCaughtUpCheck(ctx, "")
	for b := new(source.Batch); err == nil && (b.Pos == "" || !reached(b.Pos)); {
		if err = p.stream.Next(ctx, b); err == nil {
			each(b)
		}
	}
	if err != nil {
		t.Fatalf("%s: %v", statements, err)
	}
}

func TestStream_ReportsAlteredTableBeforeCheckpointPassesTheDDL(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newDatabase(t, server, "CREATE TABLE t (id int PRIMARY KEY, name text)")
		p := db.startStream(t, columns{"t": nil})

		for _, step := range []struct{ sql, want string }{
			{"CREATE INDEX i ON t (name(9)); ANALYZE TABLE t; OPTIMIZE TABLE t; CREATE TABLE IF NOT EXISTS t (id int)", ""},
			{"ALTER TABLE t DROP name, ADD name varchar(20)", "t"},
			{"ALTER TABLE t ADD note text, ADD n int", "t note n"},
			{"CREATE TABLE _t_new LIKE t; ALTER TABLE _t_new ADD UNIQUE (name)", ""},
			{"RENAME TABLE t TO _t_old, _t_new TO t", "t view:_t_old view:t"},
			{"CREATE VIEW v AS SELECT id FROM t; ALTER VIEW v AS SELECT name FROM t; DROP VIEW v", "view:v view:v"},
			{"CREATE FUNCTION f() RETURNS int DETERMINISTIC RETURN 1", "function:f"},
		} {
			var got []string
			db.batchesAfter(t, p, step.sql, func(b *source.Batch) {
				for _, a := range b.Altered {
					name := a.Table
					if a.View != "" {
						name = "view:" + a.View
					} else if a.Function != "" {
						name = "function:" + a.Function
					}

					got = append(got, strings.Replace(name, db.prefix(), "", 1))
					if a.Commit.Pos == "" {
						t.Errorf("%s: got no commit position, want one", step.sql)
					}
					got = append(got, a.Added...)
				}
			})

			if strings.Join(got, " ") != step.want {
				t.Errorf("%s: got the altered tables %q, want %q", step.sql, got, step.want)
			}
		}
	})
}

func TestStream_FlagsChangeThatDecodedValuesHide(t *testing.T) {
	tier.Set(t, tier.MySQL)
	onPrivateServers(t, map[string]string{"binlog_row_metadata": "MINIMAL"}, func(t *testing.T, server *devstack.MySQL) {
		db := newDatabase(t, server, "SET NAMES utf8mb4",
			"CREATE TABLE t (id int PRIMARY KEY, vote enum('👍', '👎') COLLATE utf8mb4_bin, n int)",
			"INSERT INTO t VALUES (1, '👍', 0)")

		concealed := map[string]bool{"UPDATE t SET n = n + 1": false, "UPDATE t SET vote = '👎'": true}
		if server.Flavour() == mysql.MariaDB {
			db.run(t, "CREATE TABLE hidden (id int PRIMARY KEY, n int) WITH SYSTEM VERSIONING",
				"CREATE TABLE named (id int, at timestamp(6) AS ROW START, til timestamp(6) AS ROW END, "+
					"PERIOD FOR SYSTEM_TIME (at, til)) WITH SYSTEM VERSIONING",
				"INSERT INTO hidden VALUES (1, 0), (2, 0); INSERT INTO named (id) VALUES (1)")
			concealed["UPDATE hidden SET n = 1 WHERE id = 1"] = false
			concealed["DELETE FROM hidden WHERE id = 2"] = true
			concealed["DELETE FROM named"] = true
		}

		p := db.startStream(t, columns{"t": {"id", "vote"}, "hidden": nil, "named": {"id"}})
		for sql, want := range concealed {
			var got []bool
			db.batchesAfter(t, p, sql, func(b *source.Batch) {
				for _, c := range b.Changes {
					if c.Op == kafkasync.Updated {
						got = append(got, c.Concealed)
					}
					if slices.Contains(c.Table.Lossy, "vote") != (c.Table.Name == db.prefix()+"t") {
						t.Errorf("%s: got the lossy columns %q, want only t.vote", sql, c.Table.Lossy)
					}
				}
			})

			if !slices.Equal(got, []bool{want}) {
				t.Errorf("%s: got updates with Concealed %v, want one with %t", sql, got, want)
			}
		}
	})
}

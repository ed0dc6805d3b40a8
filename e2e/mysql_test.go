package e2e_test

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/lib/gtid"
)

func TestRecover_ResumesAndRecordsMissedChangesAfterBinlogPurge(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()

	for flavour, start := range map[string]func(context.Context, devstack.MySQLConfig) (*devstack.MySQL, error){
		"mysql": devstack.StartMySQL, "mariadb": devstack.StartMariaDB,
	} {
		t.Run(flavour, func(t *testing.T) {
			devtest.InstallComponents(t, devstack.Component(flavour))
			server, err := start(t.Context(), devstack.MySQLConfig{})
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { noError(t, server.Close()) })

			brokers := devtest.Kafka(t).Brokers()
			executeMySQL(t, server, "", "CREATE DATABASE shop; CREATE TABLE shop.items (id INT PRIMARY KEY)")
			topic := devtest.Topic(t)
			sandbox := newSandbox(t, raceBuild, kafkaSection(brokers, partitions),
				mysqlPipeline(server, fmt.Sprintf("- {match: shop.items, topic: %s, delay: 0}", topic)))

			if out, errs, code := sandbox.command(t, "check"); code != 0 || !strings.Contains(out, "M18") {
				t.Errorf("check: got exit status %d, want 0 and the finding M18:\n%s%s", code, out, errs)
			}

			n := sandbox.start(t)
			n.awaitState(t, "streaming")
			executeMySQL(t, server, "shop", "INSERT INTO items VALUES (1)")
			awaitDrainedMySQL(t, sandbox, server)
			out, _, code := sandbox.command(t, "position", "show", "shop")
			if code != 0 || !strings.Contains(out, server.Flavour()+":") {
				t.Errorf("position show: got exit status %d, want a position of %s:\n%s", code, server.Flavour(), out)
			}

			if code := n.terminate(t); code != 0 {
				t.Fatalf("got exit status %d after SIGTERM, want 0", code)
			}
			executeMySQL(t, server, "shop", "INSERT INTO items VALUES (2)")
			purgeBinlog(t, server)

			n = sandbox.start(t)
			n.awaitState(t, "stopped", "purged", "kafkasync recover shop --new-slot")

			out, errs, code := sandbox.command(t, "recover", "shop", "--adopt-slot")
			if code != 1 || !strings.Contains(errs, "has no replication slots") {
				t.Errorf("adopting a slot: got exit status %d, want 1 and an error that MySQL has no slots:\n%s%s",
					code, out, errs)
			}

			out, errs, code = sandbox.command(t, "recover", "shop", "--new-slot")
			if code != 0 || !strings.Contains(oneLine(out), "will start from scratch at the end of the binlog") {
				t.Fatalf("recovering: got exit status %d, want 0 and a start at the end of the binlog:\n%s%s",
					code, out, errs)
			}
			n.awaitState(t, "streaming")
			gaps := sandbox.gaps(t)
			if len(gaps) != 1 || gaps[0].Table != "shop.items" || !strings.Contains(gaps[0].Cause, "purged") {
				t.Errorf("got the gaps %+v, want one for the purged changes of shop.items", gaps)
			}

			executeMySQL(t, server, "shop", "INSERT INTO items VALUES (3)")
			awaitDrainedMySQL(t, sandbox, server)

			var keys []string
			readTo(t, brokers, endOffsets(t, brokers, topic), func(r *kgo.Record) {
				keys = append(keys, string(r.Key))
			})
			got := strings.Join(keys, " ")
			if len(keys) != 2 || !strings.Contains(got, "1") || !strings.Contains(got, "3") {
				t.Errorf("got %s in Kafka, want 1 and 3", got)
			}
		})
	}
}

// purgeBinlog purges all but the last binlog file. It retries, because the server keeps files that
// it needs for crash recovery.
func purgeBinlog(t testing.TB, server *devstack.MySQL) {
	t.Helper()
	eventually(t, time.Minute, func() string {
		executeMySQL(t, server, "", "FLUSH BINARY LOGS")
		files := queryMySQL(t, server, "SHOW BINARY LOGS")
		executeMySQL(t, server, "", "PURGE BINARY LOGS TO '"+files[len(files)-1][0]+"'")
		if left := queryMySQL(t, server, "SHOW BINARY LOGS"); len(left) != 1 {
			return fmt.Sprintf("%d files are left", len(left))
		}
		return ""
	})
}

// mysqlPipeline returns the config text of a MySQL or MariaDB pipeline.
func mysqlPipeline(server *devstack.MySQL, tables string) string {
	return mysqlPipelineAt("shop", server.Flavour(), server.URL(""), tables)
}

func mysqlPipelineAt(name, flavour, url, tables string) string {
	return fmt.Sprintf("- name: %s\n  source: {%s: {url: %q}}\n  backfill: off\n  tables:\n%s",
		name, flavour, url, indent(indent(tables)))
}

func executeMySQL(t testing.TB, server *devstack.MySQL, database, sql string) {
	t.Helper()
	if err := server.Exec(t.Context(), database, sql); err != nil {
		t.Fatalf("running %q: %v", sql, err)
	}
}

func queryMySQL(t testing.TB, server *devstack.MySQL, sql string) [][]string {
	t.Helper()
	rows, err := server.Query(t.Context(), "", sql)
	if err != nil {
		t.Fatalf("running %q: %v", sql, err)
	}
	return rows
}

// awaitDrainedMySQL waits until the pipeline has committed all that the server has executed.
func awaitDrainedMySQL(t testing.TB, s *sandbox, server *devstack.MySQL) {
	t.Helper()
	awaitDrainedMySQLWithin(t, time.Minute, s, server)
}

func awaitDrainedMySQLWithin(t testing.TB, limit time.Duration, s *sandbox, server *devstack.MySQL) {
	t.Helper()
	text, err := server.ExecutedGTIDs(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	want := "mariadb:" + text
	if server.Flavour() == "mysql" {
		set, err := gtid.ParseSet(text)
		if err != nil {
			t.Fatal(err)
		}
		want = "mysql:" + set.String()
	}

	eventually(t, limit, func() string {
		p, err := s.pipeline(t.Context())
		switch {
		case err != nil:
			return err.Error()
		case p.Position != want:
			return fmt.Sprintf("the position is %s, want %s (%s)", p.Position, want, p.Error)
		}
		return ""
	})
}

// ledgerIDsAfter returns the IDs above after in the database's ledger table.
func ledgerIDsAfter(t testing.TB, server *devstack.MySQL, database string, after int64) []int64 {
	t.Helper()
	var held []int64
	for _, row := range queryMySQL(t, server, fmt.Sprintf("SELECT id FROM %s.ledger WHERE id > %d", database, after)) {
		id, err := strconv.ParseInt(row[0], 10, 64)
		if err != nil {
			t.Fatal(err)
		}
		held = append(held, id)
	}
	return held
}

// gtidNumber returns the sequence number of a GTID, which only grows on one server.
func gtidNumber(pos string) (uint64, error) {
	at := strings.LastIndexAny(pos, ":-")
	n, err := strconv.ParseUint(pos[at+1:], 10, 64)
	if err != nil {
		return 0, fmt.Errorf("%q is not a GTID: %w", pos, err)
	}
	return n, nil
}

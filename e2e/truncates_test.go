package e2e_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// recordsOf returns a line for each record of a topic: its value, and then its headers.
func recordsOf(t *testing.T, topic string) (lines []string) {
	t.Helper()
	brokers := devtest.Kafka(t).Brokers()

	readTo(t, brokers, endOffsets(t, brokers, topic), func(r *kgo.Record) {
		words := []string{string(r.Value)}
		for _, h := range r.Headers {
			words = append(words, h.Key+"="+string(h.Value))
		}
		lines = append(lines, strings.Join(words, " "))
	})
	return lines
}

func countRecords(t *testing.T, topic string, parts ...string) int {
	t.Helper()
	return len(slices.DeleteFunc(recordsOf(t, topic), func(line string) bool { return missingText("", line, parts...) != "" }))
}

func awaitRecords(t *testing.T, count int, topic string, parts ...string) {
	t.Helper()
	eventually(t, 2*time.Minute, func() string {
		if countRecords(t, topic, parts...) < count {
			return fmt.Sprintf("got %.200q in %s, want %d with %q", recordsOf(t, topic), topic, count, parts)
		}
		return ""
	})
}

func (s *sandbox) awaitStatusText(t *testing.T, parts ...string) (text string) {
	t.Helper()
	eventually(t, 2*time.Minute, func() string {
		out, problem, _ := s.command(t, "status")
		text = oneLine(out + problem)
		return missingText("the status", text, parts...)
	})
	return text
}

// The hour of waiting is tested in simulated time. Here, an approval ends it.
func TestDroppedTable_IsAnnouncedAndTruncatedButRenamedOneIsNot(t *testing.T) {
	tier.Set(t, tier.Repair)

	for _, flavour := range migratedFlavours {
		t.Run(flavour, func(t *testing.T) {
			db := newMigratedDB(t, flavour, false)
			session := db.connect()
			run := func(statements ...string) {
				for _, sql := range statements {
					_, err := session(sql)
					must(t, err)
				}
			}

			topic := devtest.Topic(t)
			tables := []string{"gone", "later", "renamed", "viewed", "a", "b", "c", "d"}
			for _, table := range tables {
				run("CREATE TABLE "+table+" (id int, tenant int, PRIMARY KEY (tenant, id))", "INSERT INTO "+table+" VALUES (1, 2)")
			}

			s := newSandbox(t, plainBuild, kafkaSection(devtest.Kafka(t).Brokers(), 1), fmt.Sprintf(
				"- name: %s\n  source: {%s: {url: %q}}\n  tables:\n    - {match: %s.*, topic: '%s-{table}', delay: 0}",
				db.name, flavour, db.url, db.schema, topic))
			n := s.start(t)
			for _, table := range tables {
				awaitRecords(t, 1, topic+"-"+table, "sweep=")
			}
			eventually(t, time.Minute, func() string {
				if gaps := s.gaps(t); len(gaps) > 0 {
					return fmt.Sprintf("got the gaps %+v, want none", gaps)
				}
				return ""
			})

			run("ALTER TABLE renamed RENAME TO other", "DROP TABLE gone")
			s.awaitStatusText(t, "dropped table "+db.schema+".gone get a truncate at")

			n.terminate(t)
			run("DROP TABLE later", "DROP TABLE viewed", "CREATE VIEW viewed AS SELECT * FROM a")
			s.start(t)
			s.awaitStatusText(t, db.schema+".gone", db.schema+".later", db.schema+".viewed get a truncate at")

			s.mustRun(t, "table", "forget", db.name, "*.*", "--truncate", "--yes")
			for _, table := range []string{"gone", "later"} {
				awaitRecords(t, 1, topic+"-"+table, `{"tenant":null,"id":null}`, "op=t", "dropped=1")
			}

			eventually(t, time.Minute, func() string {
				if text := s.awaitStatusText(t); strings.Contains(text, "dropped table") {
					return "got the status " + text + ", want no dropped table in it"
				}
				return ""
			})
			for _, table := range []string{"renamed", "viewed", "a"} {
				if got := countRecords(t, topic+"-"+table, "op=t"); got > 0 {
					t.Errorf("got %d truncates of the table %s, want none", got, table)
				}
			}
		})
	}
}

func TestTruncate_OnTopicOfTwoDatabasesBecomesSweep(t *testing.T) {
	tier.Set(t, tier.Repair)

	topic := devtest.Topic(t)
	urls := map[string]string{"mixed_shop": devtest.Database(t), "mixed_blog": devtest.Database(t)}
	var pipelines []string
	for name, url := range urls {
		execute(t, url, "CREATE TABLE products (id int PRIMARY KEY)", "INSERT INTO products SELECT generate_series(1, 50)")
		pipelines = append(pipelines, fmt.Sprintf(
			"- name: %s\n  source: {postgres: {url: %q}}\n  tables:\n    - {match: public.products, topic: %s}", name, url, topic))
	}

	s := newSandbox(t, plainBuild, kafkaSection(devtest.Kafka(t).Brokers(), 1), strings.Join(pipelines, "\n"))
	s.start(t)
	awaitRecords(t, 2, topic, "sweep=")

	execute(t, urls["mixed_blog"], "TRUNCATE products")
	awaitRecords(t, 2, topic, "pipeline=mixed_blog", "sweep=")
	if got := countRecords(t, topic, "op=t"); got > 0 {
		t.Errorf("got %d truncates, want none", got)
	}
}

func TestLongKey_IsReportedAndStopsNoOtherRow(t *testing.T) {
	tier.Set(t, tier.Kafka)

	url := devtest.Database(t)
	topic := devtest.Topic(t)
	execute(t, url, "CREATE TABLE tags (name text PRIMARY KEY)", "INSERT INTO tags VALUES ('first')")

	s := newSandbox(t, hurriedBuild, kafkaSection(devtest.Kafka(t).Brokers(), 1), fmt.Sprintf(
		"- name: long_key\n  source: {postgres: {url: %q}}\n  tables:\n    - {match: public.tags, topic: %s}", url, topic))
	s.start(t)
	awaitRecords(t, 1, topic, "sweep=")

	// The key fits into the index, because it compresses.
	execute(t, url, "INSERT INTO tags VALUES (repeat(chr(1), 200000))", "INSERT INTO tags VALUES ('second')")
	awaitRecords(t, 1, topic, `{"name":"second"}`, "op=c")
	s.awaitStatusText(t, "public.tags", "too large for Kafka")

	execute(t, url, "DELETE FROM tags WHERE length(name) > 100")
	awaitRecords(t, 2, topic, "sweep=")
	s.awaitStatusText(t, "All is well")
}

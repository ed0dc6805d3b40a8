package e2e_test

import (
	"encoding/json"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/sink/kafka"
)

const leavingTables = `CREATE TABLE own (id int PRIMARY KEY); CREATE TABLE pooled (id int PRIMARY KEY);
	CREATE TABLE invaded (id int PRIMARY KEY); CREATE TABLE staying (id int PRIMARY KEY);
	INSERT INTO own VALUES (1); INSERT INTO pooled VALUES (1); INSERT INTO invaded VALUES (1); INSERT INTO staying VALUES (1)`

func TestDrop_ListsWhatRemainsAndOnlyThat(t *testing.T) {
	tier.Set(t, tier.Repair)
	t.Parallel()

	t.Run("postgres", func(t *testing.T) {
		url := devtest.Database(t)
		execute(t, url, leavingTables, "ALTER TABLE own REPLICA IDENTITY FULL", "ALTER TABLE staying REPLICA IDENTITY FULL")

		statements := checkRemains(t, fmt.Sprintf("{postgres: {url: %q}}", url), "public")
		execute(t, url, statements...)
		if got := query[int](t, url, "SELECT count(*)::int FROM pg_class WHERE relreplident = 'f'"); got != 0 || len(statements) != 2 {
			t.Errorf("got %d tables with a full identity after %q, want none after two statements", got, statements)
		}
	})

	for flavour, start := range map[string]func(testing.TB) *devstack.MySQL{"mysql": devtest.MySQL, "mariadb": devtest.MariaDB} {
		t.Run(flavour, func(t *testing.T) {
			server := start(t)
			name := devtest.DatabaseOnMySQL(t, server)
			executeMySQL(t, server, name, leavingTables)

			if got := checkRemains(t, fmt.Sprintf("{%s: {url: %q}}", flavour, server.URL("")), name); len(got) > 0 {
				t.Errorf("got %q, want no SQL", got)
			}
		})
	}
}

// checkRemains drops two pipelines, and runs the printed commands. It returns the printed SQL.
func checkRemains(t *testing.T, source, schema string) (sql []string) {
	broker := devtest.Kafka(t)
	brokers := []string{broker.Brokers()}
	prefix := devtest.Topic(t)
	first := strings.ReplaceAll(uniqueName(), "-", "_") // a slot's name is unique on its server
	s := newSandbox(t, plainBuild, kafkaSection(brokers[0], 1), fmt.Sprintf(`
- name: %[1]s
  source: %[2]s
  tables:
    - {match: %[3]s.own, topic: "%[4]s.{table}"}
    - {match: %[3]s.pooled, topic: "%[4]s.{table}", shared: true}
    - {match: %[3]s.inv*, topic: "%[4]s.{table}"}
- name: %[1]s_last
  source: %[2]s
  tables: [{match: %[3]s.stay*, topic: "%[4]s.{table}"}]`, first, source, schema, prefix))
	n := s.start(t)

	// Only while delay messages wait could the status take a topic for a renamed table's.
	eventually(t, time.Minute, func() string {
		var status api.Status
		out, _, _ := s.command(t, "status", "--json")
		err := json.Unmarshal([]byte(out), &status)

		if len(slicesx.Filter(status.Delays, func(d api.Delay) bool { return d.Waiting > 0 })) < 4 {
			return fmt.Sprintf("got %+v and %v, want a delay message in each topic", status.Delays, err)
		}
		return ""
	})

	client, err := kgo.NewClient(kgo.SeedBrokers(brokers...))
	must(t, err)
	defer client.Close()
	must(t, client.ProduceSync(t.Context(), &kgo.Record{Topic: prefix + ".invaded", Value: []byte("theirs")}).FirstErr())

	all := slicesx.Map([]string{"invaded", "own", "pooled", "staying"}, func(table string) string { return prefix + "." + table })
	for name, topics := range map[string][]string{"idle": all[1:2], "busy": all[1:3]} {
		_, err := consumer.Reset(t.Context(), consumer.Config{Brokers: brokers, Topics: topics, Name: prefix + "-" + name}, consumer.Latest())
		must(t, err)
	}

	out := s.mustRun(t, "pipeline", "drop", first, "--yes")
	if strings.Contains(out, "staying") || strings.Contains(out, s.name) {
		t.Errorf("got\n%s\nwant nothing that the other pipeline needs", out)
	}
	commands := printedLines(out, "kafka-")
	sql = printedLines(out, "ALTER TABLE")

	out = s.mustRun(t, "pipeline", "drop", first+"_last", "--yes")
	checkContains(t, "the last drop", out, "--group "+s.name+"-delayer-300000", s.name+`\.store\.owner`)

	if status, _, _ := s.command(t, "status"); strings.Contains(status, "renamed") || !strings.Contains(status, "was dropped") {
		t.Errorf("got\n%s\nwant dropped pipelines, and no renamed table", status)
	}
	n.terminate(t)

	// The last drop repeats what the first has listed, so that nothing is forgotten.
	if len(commands) != 2 {
		t.Errorf("got %q from the first drop, want a command for the groups and one for the topics", commands)
	}
	script := broker.ToolsAsShellFunctions() + strings.Join(printedLines(out, "kafka-"), "\n")
	if text, err := exec.CommandContext(t.Context(), "bash", "-ec", script).CombinedOutput(); err != nil {
		t.Fatalf("got %v and\n%s\nwant the commands to succeed", err, text)
	}

	checkSurvivors(t, brokers, append(all, s.name+".store.owner"), []string{all[0], all[2]}, prefix+"-busy")
	return append(sql, printedLines(out, "ALTER TABLE")...)
}

func printedLines(out, start string) []string {
	lines := slicesx.Map(strings.Split(out, "\n"), strings.TrimSpace)
	return slicesx.Filter(lines, func(line string) bool { return strings.HasPrefix(line, start) })
}

// checkSurvivors waits until only some of the topics exist, and only one group reads them.
func checkSurvivors(t *testing.T, brokers, topics, want []string, group string) {
	t.Helper()
	eventually(t, time.Minute, func() string {
		partitions, _ := consumer.Lag(t.Context(), consumer.Config{Brokers: brokers, Topics: topics, Name: group})
		got := slicesx.Map(partitions, func(p consumer.PartitionLag) string { return p.Topic })
		readers, err := kafka.FindReaders(t.Context(), kafka.Config{Brokers: brokers}, want)

		if !slices.Equal(got, want) || len(readers) != 1 || readers[group] == nil {
			return fmt.Sprintf("got the topics %q, the groups %q and %v, want %q and %s", got, readers, err, want, group)
		}
		return ""
	})
}

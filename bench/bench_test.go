package main

import (
	"context"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestMain(m *testing.M) { devtest.Main(m) }

func TestParseFlags_RejectsInvalidValuesAndCombinations(t *testing.T) {
	for _, args := range []string{
		"-rows 0", "-rounds 0", "-rows 10 -txs 11", "-rows 1000 -txs 10 -rate 100 -latency 10s",
		"-latency -1s", "-rest -1s",
		"-only consume", "-only readers,consume", "-only latency -latency 0", "-only readers -rows 10",
		"-source oracle", "-peer maxwell", "-peer debezium -only readers",
		"-many 40", "-many 0x5", "-restarts 4x", "-brokers redpanda", "-only many -source mysql",
		"-products 199", "-only stores,background", "-only stores -products 0", "-only stores -source mysql",
		"-peer pgsync -only commit", "-peer pgsync -only edits",
		"-only sustained -rows 999", "-only sustained -backlog-rows 0", "-only sustained,commit",
	} {
		if o, err := parseFlags(strings.Fields(args), io.Discard); err == nil {
			t.Errorf("got %+v for %s, want an error", o, args)
		}
	}

	for _, args := range []string{
		"",
		"-only latency",
		"-only commit -peer debezium",
		"-rows 20001 -txs 0",
		"-only commit -rows 10",
		"-source mariadb",
		"-only stores -peer pgsync",
		"-only edits",
		"-only background",
		"-only many,restarts -many 3x5,4x1 -brokers embedded",
	} {
		if _, err := parseFlags(strings.Fields(args), io.Discard); err != nil {
			t.Errorf("%q: got %v, want no error", args, err)
		}
	}
}

// The test runs the whole benchmark with small sizes on real servers. It passes only if every row
// was published.
func TestBench_RunsEndToEnd(t *testing.T) {
	tier.Set(t, tier.Soak)
	devtest.InstallComponents(t, devstack.ComponentPostgres, devstack.ComponentKafka)

	binary := filepath.Join(t.TempDir(), "kafkasync")
	tier.Claim(t, "binary kafkasync")
	build := exec.CommandContext(t.Context(), "go", "build", "-o", binary,
		"github.com/kafkasync/kafkasync/cmd/kafkasync")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("building kafkasync: %v\n%s", err, out)
	}

	tests := []struct {
		name, args string
		want       []string
	}{
		{"postgres", "-rest 0 -cluster-for 0 -products 0 -rows 3000 -txs 500 -rounds 1 -rate 200 -latency 2s", []string{
			"| one UPDATE of 3000 rows | pg_recvlogical to /dev/null |",
			"| one UPDATE of 3000 rows | kafkasync to Kafka |",
			"| 500 transactions of one row | pg_recvlogical to /dev/null |",
			"| 500 transactions of one row | kafkasync to Kafka |",
			"| librdkafka alone |", "400 messages a round",
			"| all 3000 rows that exist | kafkasync's backfill |",
		}},
		{
			"debezium", "-rest 0 -peer debezium -only commit,latency -rows 3000 -txs 0 -rounds 1 -rate 200 -latency 2s",
			[]string{
				"\n| kafkasync to Kafka | ", "\n| Debezium " + devstack.DebeziumVersion + " | ",
				"\n| Debezium " + devstack.DebeziumVersion + ", tuned | ",
			},
		},
		{"stores", "-rest 0 -peer pgsync -only stores -products 2000 -rounds 1", []string{
			"| | kafkasync | edits | `kafka: embedded` | `delay: 10s` | two joins | " +
				"`_bulk` alone | the database alone | PGSync 7.3 |",
			"| a renamed category of 1% of the products, s | ",
		}},
		{
			"before", "-rest 0 -only commit,indexers -rows 3000 -txs 0 -products 200 -rounds 1 -before " + binary,
			[]string{
				"\n| the earlier kafkasync | ", "| | kafkasync | the earlier kafkasync |",
			},
		},
		{"cluster", "-rest 0 -only cluster -cluster one,statement -cluster-for 1s -cluster-delay 1s " +
			"-statement 3000 -sasl-ssl -rounds 1", []string{
			"| `one` | 1 | 500 | ", " rows/s | ", "delay messages from ", " times the rows/s |",
		}},
		{"delays", "-rest 0 -only delays -delays 1s -cluster-for 1s -statement 3000", []string{
			"| 1s | one busy partition | 2000 | ", "| 1s | one statement | 3000 | ",
			"A backlog of 3000 delay messages drains",
		}},
		{
			"table",
			"-rest 0 -only table -products 200 -rounds 1",
			[]string{
				"| the refresh divided by the store's p50 | ",
				"| the store's rate divided by that of the `INSERT` | ",
			},
		},
		{"destination", "-rest 0 -only destination -products 2000 -rounds 1", []string{
			"| a plain script, s | ", "| `Verify`, s | ",
		}},
		{"sustained", "-rest 0 -only sustained -backlog 4000 -rows 2000 -rounds 1", []string{
			"| 1 | kafkasync to Kafka | ", "| 1000 | pg_recvlogical to /dev/null | ",
		}},
		{"replica", "-rest 0 -only replica -busy-for 10s -products 2000", []string{
			"| the primary | ", "| a replica | ", " times the CPU",
		}},
		{"many", "-rest 0 -only many,restarts -many 3x20 -restarts 3x20 -brokers embedded -rounds 1", []string{
			"| | 3 stores of 20 rows, embedded |", "| a changed row that all stores read, p50 ms | ",
			"| idle, SQL statements a second | ", "| SIGKILL: documents written | ",
		}},
		{
			"tenants",
			"-rest 0 -only tenants -tenants 3",
			[]string{
				"| | 3 tenants | the same rows in one schema |",
				"| from `kill -9` of the leader until an edit arrives, s | ",
			},
		},
		{
			"busy",
			"-rest 0 -only busy -busy counter,pgbench -busy-for 5s -products 2000",
			[]string{"| `counter` | ", "| `pgbench` | ", "| through a small seller, p50 ms | "},
		},
		{"cascades", "-rest 0 -only cascades -source mariadb -rows 10 -txs 0 -rounds 1 " +
			"-cascade-rows 60000 -cascade-for 1s", []string{
			"| 10.0 rows read; ", " followed, 0 missed |", "| left to a gap after 50001 rows read; ",
		}},
		{"track", "-rest 0 -only track -rows 2000 -rounds 1", []string{"| no `track` | ", "| two tracked columns | "}},
		{"attach", "-rest 0 -only attach -attach-to 5000 -attach-rows 700", []string{
			"| only the parent | 700 | 0 | ", "| each partition | 700 | 0 | ",
		}},
		{
			"overtake",
			"-rest 0 -only overtake -products 10000",
			[]string{"| `Overtake: false` | ", "| `Overtake: true` | "},
		},
		{
			"reindex",
			"-rest 0 -only reindex -products 20000",
			[]string{"| the primary | ", "| a replica | ", "replay is paused"},
		},
		{
			"replica",
			"-rest 0 -only replica -busy-for 5s -products 2000",
			[]string{"| the primary | ", "| a replica | ", " times the CPU"},
		},
		{"sustained", "-rest 0 -only sustained -peer debezium -backlog 4000 -rows 2000 -rounds 1", []string{
			"| 1 | kafkasync to Kafka | ", "| 1000 | pg_recvlogical to /dev/null | ", ", tuned | ",
		}},
		{"sustained on mariadb", "-rest 0 -source mariadb -only sustained -backlog 4000 -rows 2000 -rounds 1", []string{
			"| 1 | kafkasync to Kafka | ", "| 1000 | mariadb-binlog to /dev/null | ",
		}},
		{
			"large",
			"-rest 0 -only large -large 3000",
			[]string{"| the initial load | ", "| a category with a third of the products is renamed | "},
		},
		{"load", "-rest 0 -only load -large 3000 -rounds 2", []string{"| a plain script | ", "| the initial load | "}},
		{
			"large on mariadb",
			"-rest 0 -source mariadb -only large -large 3000 -large-cases query,script,kill",
			[]string{"| a plain script | ", "| a pass, "},
		},
		// Of the rounds, only the part "readers" depends on the database. MariaDB stands in for
		// MySQL, which takes longer to start.
		{"mariadb", "-rest 0 -source mariadb -only readers -rows 3000 -txs 0 -rounds 1", []string{
			"| MariaDB | 10.", "| one UPDATE of 3000 rows | kafkasync to Kafka |",
		}},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			o, err := parseFlags(append(strings.Fields(tt.args), "-binary", binary), io.Discard)
			if err != nil {
				t.Fatal(err)
			}

			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
			defer cancel()
			o.out = filepath.Join(t.TempDir(), "out", "result.md")
			var printed strings.Builder
			if err := run(ctx, o, &printed, t.Output()); err != nil {
				t.Fatal(err)
			}

			written, err := os.ReadFile(o.out)
			if err != nil || string(written) != printed.String() {
				t.Errorf("got the file %q, %v, want what was printed: %s", written, err, printed.String())
			}
			for _, want := range tt.want {
				if !strings.Contains(printed.String(), want) {
					t.Errorf("got\n%s\nwant %q in it", printed.String(), want)
				}
			}
		})
	}
}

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

func TestParsePosition_AcceptsLSNsAndGTIDs(t *testing.T) {
	pg, my := &postgres{}, &mysql{}
	tests := []struct {
		of       database
		position string
		want     logPosition
		ok       bool
	}{
		{pg, "", 0, true},
		{pg, "7710595686971586722:1:0/23B7AF8", 0x23B7AF8, true},
		{pg, "7710595686971586722:3:1A/0", 0x1A_0000_0000, true},
		{pg, "0/23B7AF8", 0, false},
		{pg, "7710595686971586722:1:23B7AF8", 0, false},
		{pg, "7710595686971586722:1:0/XYZ", 0, false},
		{my, "", 0, true},
		{my, "mysql:3e11fa47-71ca-11e1-9e33-c80aa9429562:1-23", 23, true},
		{my, "mysql:3e11fa47-71ca-11e1-9e33-c80aa9429562:1", 1, true},
		{my, "mariadb:0-1-100", 100, true},
		{my, "mariadb:", 0, false},
	}
	for _, tt := range tests {
		got, err := tt.of.parsePosition(tt.position)
		if got != tt.want || (err == nil) != tt.ok {
			t.Errorf("%T: placeOf(%q): got %d and error %v, want %d and success %t", tt.of, tt.position, got, err, tt.want, tt.ok)
		}
	}
}

func TestParseProcessCPUTime_HandlesParenthesesInName(t *testing.T) {
	text := "4711 (post) gres: x) S 1 4711 4711 0 -1 4194304 100 0 0 0 250 50 0 0 20 0 1 0 100 1000 10\n"
	got, err := parseProcessCPUTime([]byte(text))
	if want := 3 * time.Second; got != want || err != nil {
		t.Errorf("got %v, %v, want %v", got, err, want)
	}
	if _, err := parseProcessCPUTime([]byte("4711 (x) S 1\n")); err == nil {
		t.Error("got no error for a line that is cut short")
	}
}

func TestParseBusyCPUTime_ExcludesIdleTime(t *testing.T) {
	got, err := parseBusyCPUTime("cpu  100 10 30 9000 500 5 5 7 0 0\ncpu0 50 5 15 4500 250 2 3 4 0 0\n")
	if want := 1500 * time.Millisecond; got != want || err != nil {
		t.Errorf("got %v, %v, want %v", got, err, want)
	}
	if _, err := parseBusyCPUTime("intr 1 2 3 4 5 6 7 8\n"); err == nil {
		t.Error("got no error for another line")
	}
}

func TestCPUTime_GrowsWithWork(t *testing.T) {
	before, err := cpuTime(os.Getpid())
	if err != nil {
		t.Fatal(err)
	}
	for deadline := time.Now().Add(time.Minute); ; {
		now, err := cpuTime(os.Getpid())
		if err != nil {
			t.Fatal(err)
		}
		if now > before {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("got %v after a minute of work, as before", now)
		}
	}
}

func TestPercentile_ReturnsInputValueWithoutInterpolating(t *testing.T) {
	values := make([]int, 1000)
	for i := range values {
		values[i] = i + 1
	}
	for p, want := range map[int]int{0: 1, 50: 500, 99: 990, 100: 1000} {
		if got := percentile(values, p); got != want {
			t.Errorf("got %d for %d %%, want %d", got, p, want)
		}
	}
	if got := percentile(values[:1], 99); got != 1 {
		t.Errorf("got %d of one value, want it", got)
	}
}

// The rounds differ by a factor of ten, the readers within a round by two, so the ratio must be
// two.
func TestThroughputRatio_ComparesSamplesOfSameRound(t *testing.T) {
	r := newBenchReport(nil)
	for _, took := range []time.Duration{time.Second, 10 * time.Second, 3 * time.Second} {
		r.addSample("bulk", recvlogical, sample{rows: 1000, took: 2 * took})
		r.addSample("bulk", ours, sample{rows: 1000, took: took})
		r.addSample(sameRecords, bareProducer, sample{rows: 1000, took: took / 2})
	}
	if got := r.seriesFor("bulk", ours).medianThroughputRatio(r.seriesFor("bulk", recvlogical)); got != 2 {
		t.Errorf("got %v, want 2", got)
	}
	if got := r.markdown(); !strings.Contains(got, "| bulk | kafkasync to Kafka | 333 (100 to 1000) | 2.00 (2.00 to 2.00) | 0.50 (0.50 to 0.50) |") {
		t.Errorf("got %s, want the median, the slowest and the fastest round, and both ratios", got)
	}
}

// Rows/s are better when they are higher, all else when it is lower. The rounds differ by a factor
// of ten.
func TestReport_ComparesCompetitorsUsingSamplesOfSameRound(t *testing.T) {
	r := newBenchReport(nil)
	r.programs = []string{ours, "peer"}
	for _, n := range []time.Duration{1, 10, 3} {
		r.addSample(bulkUpdateLabel, ours, sample{rows: 1000, took: n * time.Second, cpu: n * time.Millisecond, peak: 50e6})
		r.addSample(bulkUpdateLabel, "peer", sample{rows: 1000, took: 4 * n * time.Second, cpu: 5 * n * time.Millisecond, peak: 100e6})
		r.latencies["peer"] = append(r.latencies["peer"], latency{p50: 6 * n * time.Millisecond, p99: 14 * n * time.Millisecond})
		r.latencies[ours] = append(r.latencies[ours], latency{p50: n * time.Millisecond, p99: 2 * n * time.Millisecond})
	}
	got := r.markdown()
	for _, want := range []string{"| " + ours + " | 333 | 3.0 | 50 | 3.0 | 6.0 | | |\n", "| peer | 83 (4.0) | 15.0 (5.0) | 100 (2.0) | 18.0 (6.0) | 42.0 (7.0) | | |\n"} {
		if !strings.Contains(got, want) {
			t.Errorf("got\n%s\nwant %q in it", got, want)
		}
	}
}

func TestStoresReport_ComputesRatiosFromSamplesOfSameRound(t *testing.T) {
	got := formatStoresReport(10, []scenario{{name: "ours"}, {name: "limit"}}, [][]metricValues{
		{{initialLoadRate: 100, storeMemory: 7}, {initialLoadRate: 900, storeMemory: 9}, {initialLoadRate: 200, storeMemory: 8}},
		{{initialLoadRate: 200}, {initialLoadRate: 1000}, {initialLoadRate: 800}},
	})
	for _, want := range []string{"| " + initialLoadRate + " | 200 | 800 (0.50) |\n", "| " + storeMemory + " | 8 | |\n"} {
		if !strings.Contains(got, want) {
			t.Errorf("got\n%s\nwant %q in it", got, want)
		}
	}
}

func TestMedian_AveragesMiddleValuesOfEvenCount(t *testing.T) {
	l := &sampleSeries{}
	for _, n := range []int{400, 100, 300, 200} {
		l.samples = append(l.samples, sample{rows: n, took: time.Second})
	}
	if got := l.median(sample.rowsPerSecond); got != 250 {
		t.Errorf("got %v, want 250", got)
	}
}

func TestParseFlags_RejectsInvalidValuesAndCombinations(t *testing.T) {
	for _, args := range []string{
		"-rows 0", "-rounds 0", "-rows 10 -txs 11", "-rows 1000 -txs 10 -rate 100 -latency 10s", "-latency -1s", "-rest -1s",
		"-only consume", "-only readers,consume", "-only latency -latency 0", "-only readers -rows 10",
		"-source oracle", "-peer maxwell", "-peer debezium -only readers",
		"-many 40", "-many 0x5", "-restarts 4x", "-brokers redpanda", "-only many -source mysql",
		"-products 199", "-only stores,background", "-only stores -products 0", "-only stores -source mysql", "-peer pgsync -only commit", "-peer pgsync -only edits",
	} {
		if o, err := parseFlags(strings.Fields(args), io.Discard); err == nil {
			t.Errorf("got %+v for %s, want an error", o, args)
		}
	}
	for _, args := range []string{"", "-only latency", "-only commit -peer debezium", "-rows 20001 -txs 0", "-only commit -rows 10", "-source mariadb", "-only stores -peer pgsync", "-only edits", "-only background", "-only many,restarts -many 3x5,4x1 -brokers embedded"} {
		if _, err := parseFlags(strings.Fields(args), io.Discard); err != nil {
			t.Errorf("got %v for %q", err, args)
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
	if out, err := exec.CommandContext(t.Context(), "go", "build", "-o", binary, "github.com/kafkasync/kafkasync/cmd/kafkasync").CombinedOutput(); err != nil {
		t.Fatalf("building kafkasync: %v\n%s", err, out)
	}
	tests := []struct {
		name, args string
		want       []string
	}{
		{"postgres", "-rest 0 -cluster-for 0 -products 0 -rows 3000 -txs 500 -rounds 1 -rate 200 -latency 2s", []string{
			"| one UPDATE of 3000 rows | " + recvlogical + " |", "| one UPDATE of 3000 rows | " + ours + " |",
			"| 500 transactions of one row | " + recvlogical + " |", "| 500 transactions of one row | " + ours + " |",
			"| " + bareProducer + " |", "400 messages a round",
			"| all 3000 rows that exist | " + backfill + " |",
		}},
		{"debezium", "-rest 0 -peer debezium -only commit,latency -rows 3000 -txs 0 -rounds 1 -rate 200 -latency 2s", []string{
			"\n| " + ours + " | ", "\n| Debezium " + devstack.DebeziumVersion + " | ", "\n| Debezium " + devstack.DebeziumVersion + ", tuned | ",
		}},
		{"stores", "-rest 0 -peer pgsync -only stores -products 2000 -rounds 1", []string{
			"| | kafkasync | edits | `kafka: embedded` | `delay: 10s` | two joins | `_bulk` alone | the database alone | PGSync 7.3 |",
			"| " + categoryTime + " | ",
		}},
		{"before", "-rest 0 -only commit,indexers -rows 3000 -txs 0 -products 200 -rounds 1 -before " + binary, []string{
			"\n| " + earlierLabel + " | ", "| | kafkasync | " + earlierLabel + " |",
		}},
		{"cluster", "-rest 0 -only cluster -cluster one,statement -cluster-for 1s -cluster-delay 1s -statement 3000 -sasl-ssl -rounds 1", []string{
			"| `one` | 1 | 500 | ", " rows/s | ", "delay messages from ", " times the rows/s |",
		}},
		{"delays", "-rest 0 -only delays -delays 1s -cluster-for 1s -statement 3000", []string{
			"| 1s | one busy partition | 2000 | ", "| 1s | one statement | 3000 | ", "A backlog of 3000 delay messages drains",
		}},
		{"table", "-rest 0 -only table -products 200 -rounds 1", []string{"| " + refreshRatio + " | ", "| " + loadRatio + " | "}},
		{"many", "-rest 0 -only many,restarts -many 3x20 -restarts 3x20 -brokers embedded -rounds 1", []string{
			"| | 3 stores of 20 rows, embedded |", "| " + manySharedEdit + " | ", "| SIGKILL" + restartWrites + " | ",
		}},
		{"tenants", "-rest 0 -only tenants -tenants 3", []string{"| | 3 tenants | the same rows in one schema |", "| " + tenantFailover + " | "}},
		{"busy", "-rest 0 -only busy -busy counter,pgbench -busy-for 5s -products 2000", []string{"| `counter` | ", "| `pgbench` | ", "| through a small seller, p50 ms | "}},
		{"overtake", "-rest 0 -only overtake -products 10000", []string{"| `Overtake: false` | ", "| `Overtake: true` | "}},
		{"reindex", "-rest 0 -only reindex -products 20000", []string{"| the primary | ", "| a replica | ", "replay is paused"}},
		{"large", "-rest 0 -only large -large 3000", []string{"| the initial load | ", "| a category with a third of the products is renamed | "}},
		{"large on mariadb", "-rest 0 -source mariadb -only large -large 3000 -large-cases query,script,kill", []string{"| a plain script | ", "| a pass, "}},
		// Of the rounds, only the part "readers" depends on the database. MariaDB stands in for MySQL, which takes
		// longer to start.
		{"mariadb", "-rest 0 -source mariadb -only readers -rows 3000 -txs 0 -rounds 1", []string{
			"| MariaDB | 10.", "| one UPDATE of 3000 rows | " + ours + " |",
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

package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/kafkasync/kafkasync/internal/control/api"
)

// partGap names the benchmark of the repair after a lost slot. It runs only if -only names it.
const partGap = "gap"

const (
	gapTables = 30
	// horizonWait is enough time for a pipeline to store a horizon, and to pass it with a heartbeat.
	horizonWait = 25 * time.Second
	gapReport   = `
The repair after a lost slot, at the default backfill_rate. Times count from when the pipeline has a new slot.

| | |
|---|---|
| %d rows in %d tables: the last of %d missed inserts and updates, s | %.1f |
| the whole resend, s | %.1f |
| the first divided by the second | %.3f |
| live edits meanwhile | %s |
| a store of %d products with joins: the last of %d missed changes, s | %.1f |
`
)

// missedSQL makes n/2 updates, spread evenly over a table of `rows` rows, and n/2 inserts.
func missedSQL(update, insert string, rows, n int) string {
	return fmt.Sprintf("%s WHERE id IN (SELECT generate_series(1, %d) * %d); %s FROM generate_series(%d, %d) n;", update, n/2, rows/(n/2), insert, rows+1, rows+n/2)
}

// measureGapRepair measures how soon missed rows arrive in Kafka and in a store.
func (b *bench) measureGapRepair(ctx context.Context) (string, error) {
	perTable := max(2, b.o.missed/gapTables&^1)
	recent, whole, live, err := b.measureGapOfTables(ctx, perTable)
	if err != nil {
		return "", fmt.Errorf("the gap of %d tables: %w", gapTables, err)
	}
	var stored time.Duration
	s := &shop{index: index{name: "gapstore"}, server: b.db.(*postgres).server, products: b.o.products}
	_, err = s.withDatabase(ctx, func(ctx context.Context, s *shop) (_ metricValues, err error) {
		stored, err = b.measureGapOfStore(ctx, s)
		return nil, err
	})
	return fmt.Sprintf(gapReport, b.o.gapRows, gapTables, perTable*gapTables, recent.Seconds(), whole.Seconds(), recent.Seconds()/whole.Seconds(), live,
		b.o.products, b.o.missed&^1, stored.Seconds()), err
}

// measureGapOfTables returns when the last missed row and the last sweep were published, and the
// latency of edits to the products from when the pipeline resumes.
func (b *bench) measureGapOfTables(ctx context.Context, perTable int) (recent, whole time.Duration, live latency, err error) {
	rows, missed, topics := b.o.gapRows/gapTables, "", []string{}
	for i := range gapTables {
		table := fmt.Sprint("gap", i)
		err = errors.Join(err, createTopic(ctx, b.admin, table), b.db.exec(ctx, fmt.Sprintf(
			"CREATE TABLE %s AS SELECT n AS id, md5(n::text) AS name FROM generate_series(1, %d) n; ALTER TABLE %[1]s ADD PRIMARY KEY (id)", table, rows)))
		missed, topics = missed+missedSQL("UPDATE "+table+" SET name = 'missed'", "INSERT INTO "+table+" SELECT n, 'missed'", rows, perTable), append(topics, table)
	}
	p := &program{binary: b.binary, file: filepath.Join(b.dir, "gap.yaml"), log: filepath.Join(b.dir, "gap.log"), address: b.program.address}
	text := fmt.Sprintf(configText, partGap, p.file+".data", p.address, token, b.kafka.Brokers(), partGap, b.db.sourceConfig(), "public.products", topic, longDelay, "")
	text = strings.Replace(text, "backfill: off\n    backfill_rate: max", "backfill: gaps", 1) + "      - {match: public.gap*, topic: '{table}', delay: 6h}\n"
	if err := errors.Join(err, b.db.exec(ctx, "VACUUM ANALYZE"), b.db.exec(ctx, "CHECKPOINT"), os.WriteFile(p.file, []byte(text), 0o600)); err != nil {
		return 0, 0, live, err
	}
	node, err := b.startNode(ctx, p)
	if err != nil {
		return 0, 0, live, err
	}
	defer func() { err = errors.Join(err, node.stop(), b.db.removePipeline(ctx, partGap)) }()
	resumed, err := b.loseSlot(ctx, p, node.PID(), b.db.(*postgres).postgresSession, partGap, missed)
	if err != nil {
		return 0, 0, live, err
	}
	watched := make(chan error, 1)
	go func() {
		err := b.awaitMissedRows(ctx, topics, rows, perTable)
		recent = time.Since(resumed)
		b.progressf("the missed rows have arrived after %s", recent)
		err = errors.Join(err, p.awaitGaps(ctx, time.Second, false))
		whole = time.Since(resumed)
		watched <- err
	}()
	run := &publisherRun{node, partGap, topic, func(context.Context) error { return nil }}
	live, err = b.measureLatency(ctx, func(context.Context) (*publisherRun, error) { return run, nil }, updateOneProductSQL, nil)
	err = errors.Join(err, <-watched)
	return recent, whole, live, err
}

// awaitMissedRows reads the topics until each has the rows of missedSQL.
func (b *bench) awaitMissedRows(ctx context.Context, topics []string, rows, n int) error {
	client, err := kgo.NewClient(kgo.SeedBrokers(b.kafka.Brokers()), kgo.ConsumeTopics(topics...))
	if err != nil {
		return fmt.Errorf("opening a client of Kafka: %w", err)
	}
	defer client.Close()
	left := map[string]bool{}
	for _, topic := range topics {
		for i := 1; i <= n/2; i++ {
			left[fmt.Sprint(topic, " ", i*(rows/(n/2)))], left[fmt.Sprint(topic, " ", rows+i)] = true, true
		}
	}
	for len(left) > 0 && err == nil {
		fetched := client.PollFetches(ctx)
		fetched.EachRecord(func(r *kgo.Record) { delete(left, r.Topic+" "+string(r.Key)) })
		err = fetched.Err()
	}
	return err
}

// measureGapOfStore returns when a store has the missed inserts of products and updates of variants.
func (b *bench) measureGapOfStore(ctx context.Context, s *shop) (_ time.Duration, err error) {
	if err := s.exec(ctx, fmt.Sprintf(copyTable, "stored")); err != nil {
		return 0, fmt.Errorf("creating the target: %w", err)
	}
	p, err := b.kafkasyncStarter(storeSetup{delay: longDelay, table: "public.stored", rate: strconv.Itoa(defaultBackfillRate)})(ctx, s)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, p.end()) }()
	if err := errors.Join(s.awaitMatchingRowsInTarget(ctx, p, "true", s.products), p.command(ctx, "store", "wait", "search").Run()); err != nil {
		return 0, fmt.Errorf("waiting for the initial load: %w", err)
	}
	missed := missedSQL("UPDATE variants SET sku = 'missed'", "INSERT INTO products SELECT n, 'missed', 1, 1", s.products, b.o.missed)
	resumed, err := b.loseSlot(ctx, p.node, p.helperPID, s.postgresSession, s.name, missed)
	if err != nil {
		return 0, err
	}
	half := b.o.missed / 2
	err = s.pollUntilQueryTrue(ctx, p, 250*time.Millisecond, fmt.Sprintf(`SELECT count(*) = 2 * %d FROM stored WHERE strpos(name || coalesce(skus::text, ''), 'missed') > 0
		AND id = ANY (ARRAY (SELECT unnest(ARRAY[n * %d %% %d + 1, %[3]d + n]) FROM generate_series(1, %[1]d) n))`, half, s.products/half, s.products))
	return time.Since(resumed), err
}

// loseSlot freezes a node, invalidates its slot, runs statements, and waits for a new slot.
func (b *bench) loseSlot(ctx context.Context, p *program, pid int, db postgresSession, pipeline, statements string) (time.Time, error) {
	if err := errors.Join(sleep(ctx, horizonWait), syscall.Kill(pid, syscall.SIGSTOP)); err != nil {
		return time.Time{}, err
	}
	err := db.exec(ctx, "ALTER SYSTEM SET max_slot_wal_keep_size = '1MB'")
	for lost := false; !lost && err == nil; {
		err = errors.Join(db.exec(ctx, "SELECT pg_reload_conf(), pg_logical_emit_message(false, 'bench', ''), pg_switch_wal()"), db.exec(ctx, "CHECKPOINT"),
			db.conn.QueryRow(ctx, "SELECT wal_status = 'lost' FROM pg_replication_slots WHERE slot_name = $1", replicationSlotName(pipeline)).Scan(&lost))
	}
	err = errors.Join(err, db.exec(ctx, "ALTER SYSTEM RESET max_slot_wal_keep_size"), db.exec(ctx, "SELECT pg_reload_conf()"))
	if err := errors.Join(err, db.exec(ctx, statements), syscall.Kill(pid, syscall.SIGCONT)); err != nil {
		return time.Time{}, fmt.Errorf("causing a gap: %w", err)
	}
	b.progressf("waiting for %s to get a new slot", pipeline)
	err = p.awaitGaps(ctx, 100*time.Millisecond, true)
	return time.Now(), err
}

// awaitGaps waits until a pipeline has lost changes, or until it has repaired them all.
func (p *program) awaitGaps(ctx context.Context, every time.Duration, want bool) error {
	return pollEvery(ctx, every, func() (bool, error) {
		var status api.Status
		code, err := p.callHTTPAPI(ctx, http.MethodGet, "/api/status", nil, &status)
		return code == http.StatusOK && slices.ContainsFunc(status.Gaps, func(g api.Gap) bool { return g.From != "" && g.To != "" }) == want, err
	})
}

// Package attach measures what it costs to attach a loaded partition to a large table.
package attach

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net/url"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/bench/database"
	"github.com/kafkasync/kafkasync/bench/poll"
	"github.com/kafkasync/kafkasync/bench/program"
	"github.com/kafkasync/kafkasync/bench/rig"
)

const (
	// name names the pipeline, its topic and the partitioned table.
	name       = "attach"
	partitions = 10
	// parentReader is a role that may read the partitioned table, but no partition.
	parentReader = "attach_reader"
)

const reportHead = `
A partition of %d rows is attached to a table of %d rows in %d partitions.

| kafkasync's role may read | messages | scans of other partitions | until the last message, s |
|---|---|---|---|
`

// Partition is the benchmark.
type Partition struct {
	tableRows, rows int
}

// AddFlags declares the flags.
func (p *Partition) AddFlags(flags *flag.FlagSet) {
	flags.IntVar(&p.tableRows, "attach-to", 10_000_000, "`rows` of the table in the part attach, which runs only if -only names it")
	flags.IntVar(&p.rows, "attach-rows", 10_000, "`rows` of each partition that the part attach adds")
}

// Validate checks the flags.
func (p *Partition) Validate() error {
	if p.tableRows < partitions || p.rows < 1 {
		return fmt.Errorf("-attach-to is %d and -attach-rows is %d: want at least %d and 1", p.tableRows, p.rows, partitions)
	}
	return nil
}

// Measure attaches one partition for each of two roles.
func (p *Partition) Measure(ctx context.Context, r *rig.Rig) (string, error) {
	db := r.DB.(*database.Postgres)
	if err := errors.Join(r.Admin.CreateTopics(ctx, name), p.createTable(ctx, db)); err != nil {
		return "", err
	}

	ofOwner := db.Server.URL(database.Name)
	ofReader, err := url.Parse(ofOwner)
	if err != nil {
		return "", err
	}
	ofReader.User = url.User(parentReader)

	var report strings.Builder
	fmt.Fprintf(&report, reportHead, p.rows, p.tableRows, partitions)

	for i, role := range []struct{ mayRead, url string }{{"only the parent", ofReader.String()}, {"each partition", ofOwner}} {
		result, err := p.attach(ctx, r, role.url, p.tableRows+i*p.rows)
		if err != nil {
			return "", fmt.Errorf("a role that may read %s: %w", role.mayRead, err)
		}
		fmt.Fprintf(&report, "| %s | %d | %d | %.1f |\n", role.mayRead, result.messages, result.scans, result.took.Seconds())
	}
	return report.String(), nil
}

func (p *Partition) createTable(ctx context.Context, db *database.Postgres) error {
	statements := []string{"CREATE TABLE attach (id int NOT NULL) PARTITION BY RANGE (id)"}
	for i := range partitions {
		statements = append(statements, fmt.Sprintf("CREATE TABLE attach_old_%d PARTITION OF attach FOR VALUES FROM (%d) TO (%d)",
			i, i*p.tableRows/partitions, (i+1)*p.tableRows/partitions))
	}

	return db.Exec(ctx, append(statements,
		fmt.Sprintf("INSERT INTO attach SELECT generate_series(0, %d)", p.tableRows-1),
		"ALTER TABLE attach ADD PRIMARY KEY (id)",
		"CREATE ROLE "+parentReader+" LOGIN REPLICATION; GRANT SELECT ON attach TO "+parentReader,
		"CREATE PUBLICATION "+database.SlotName(name)+" FOR TABLE attach WITH (publish_via_partition_root)",
		"ANALYZE attach",
	)...)
}

type result struct {
	messages, scans int
	took            time.Duration
}

// attach runs a pipeline while a partition is attached whose ids begin at first.
func (p *Partition) attach(ctx context.Context, r *rig.Rig, url string, first int) (res result, err error) {
	db := r.DB.(*database.Postgres)
	partition := fmt.Sprint("attach_new_", first)
	load := fmt.Sprintf("CREATE TABLE %s (LIKE attach INCLUDING ALL); INSERT INTO %[1]s SELECT generate_series(%d, %d)",
		partition, first, first+p.rows-1)
	if err := db.Exec(ctx, load); err != nil {
		return res, err
	}

	before, err := count(ctx, r)
	if err != nil {
		return res, err
	}

	attach := fmt.Sprintf("ALTER TABLE attach ATTACH PARTITION %s FOR VALUES FROM (%d) TO (%d)", partition, first, first+p.rows)
	if res.took, err = runPipeline(ctx, r, url, attach, before.messages+p.rows); err != nil {
		return res, err
	}

	after, err := count(ctx, r)
	res.messages = after.messages - before.messages
	res.scans = after.scans - before.scans
	return res, err
}

// runPipeline runs a statement beside a new pipeline, and returns when the topic had that many
// messages. The pipeline runs on until it has nothing left to send.
func runPipeline(ctx context.Context, r *rig.Rig, url, statement string, messages int) (took time.Duration, err error) {
	node, err := r.NewKafkasync(ctx, program.Config{Name: name, Pipeline: program.Keys{
		"source":   program.Keys{"postgres": program.Keys{"url": url}},
		"backfill": "gaps",
		"tables":   []program.Keys{{"match": "public.attach", "topic": name, "shared": true, "delay": 0}},
	}})
	if err != nil {
		return 0, err
	}

	if err := node.Start(ctx, "run"); err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, node.Stop(), r.DB.RemovePipeline(ctx, name)) }()

	if err := errors.Join(awaitIdle(ctx, node), r.DB.Exec(ctx, statement)); err != nil {
		return 0, err
	}

	began := time.Now()
	err = node.Await(ctx, 20*time.Millisecond, func() (bool, error) {
		got, err := r.Admin.Count(ctx, name)
		return got >= messages, err
	})
	return time.Since(began), errors.Join(err, awaitIdle(ctx, node))
}

// awaitIdle waits until the pipeline streams, and no backfill runs.
func awaitIdle(ctx context.Context, node *program.Kafkasync) error {
	return node.Await(ctx, 100*time.Millisecond, func() (bool, error) {
		status, err := node.Status(ctx)
		isStreaming := len(status.Pipelines) == 1 && status.Pipelines[0].State == "streaming"
		return err == nil && isStreaming && len(status.Backfills) == 0, nil
	})
}

// count returns the messages and scans so far. A session reports its scans when it ends at the
// latest, so count waits until it is the only one.
func count(ctx context.Context, r *rig.Rig) (total result, err error) {
	const isAloneSQL = "SELECT count(*) = 1 FROM pg_stat_activity WHERE backend_type = 'client backend'"
	const scansSQL = `SELECT sum(seq_scan + idx_scan)::int FROM pg_stat_user_tables WHERE relname LIKE 'attach\_old\_%'`

	db := r.DB.(*database.Postgres)
	err = poll.Every(ctx, 50*time.Millisecond, func() (isAlone bool, err error) {
		err = db.Scan(ctx, &isAlone, isAloneSQL)
		return isAlone, err
	})
	if err != nil {
		return total, err
	}

	if err := errors.Join(db.Exec(ctx, "SELECT pg_stat_force_next_flush()"), db.Scan(ctx, &total.scans, scansSQL)); err != nil {
		return total, err
	}
	total.messages, err = r.Admin.Count(ctx, name)
	return total, err
}

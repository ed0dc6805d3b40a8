package gap

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/kafkasync/kafkasync/bench/database"
	"github.com/kafkasync/kafkasync/bench/program"
	"github.com/kafkasync/kafkasync/bench/rig"
	"github.com/kafkasync/kafkasync/bench/stream"
)

// tablesRun measures the gap of a pipeline with many tables.
type tablesRun struct {
	*rig.Rig

	rows, missed int // of each table

	// The results. The times count from when the pipeline has a new slot.
	recent time.Duration  // until the last missed row was published
	whole  time.Duration  // until the last sweep was
	live   stream.Latency // of edits to the products meanwhile
}

func (t *tablesRun) measure(ctx context.Context) (err error) {
	topics, missed, err := t.createTables(ctx)
	if err != nil {
		return err
	}

	node, err := t.NewKafkasync(ctx, program.Config{
		Name: name,
		Pipeline: program.Keys{
			"source":   t.DB.Source(database.Name),
			"backfill": "gaps",
			"tables": []program.Keys{
				{"match": "public.products", "topic": rig.Topic, "shared": true, "delay": program.LongDelay.String()},
				{"match": "public.gap*", "topic": "{table}", "delay": program.LongDelay.String()},
			},
		},
	})
	if err != nil {
		return err
	}

	if err := node.Start(ctx, "run"); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, node.Stop(), t.DB.RemovePipeline(ctx, name)) }()

	resumed, err := loseSlot(ctx, node, t.DB.(*database.Postgres).PostgresSession, name, missed)
	if err != nil {
		return err
	}

	watched := make(chan error, 1)
	go func() {
		err := t.awaitMissedRows(ctx, topics)
		t.recent = time.Since(resumed)
		t.Progressf("the missed rows have arrived after %s", t.recent)

		err = errors.Join(err, awaitGaps(ctx, node, time.Second, false))
		t.whole = time.Since(resumed)
		watched <- err
	}()

	t.live, err = stream.Probe{}.Measure(ctx, &stream.Publisher{Rig: t.Rig, Program: &node.Program, Topic: rig.Topic})
	return errors.Join(err, <-watched)
}

// createTables creates the tables, each with a topic of its name. It returns these names, and the
// changes that the pipeline will miss.
func (t *tablesRun) createTables(ctx context.Context) (names []string, missed string, _ error) {
	const create = "CREATE TABLE %s AS SELECT n AS id, md5(n::text) AS name FROM generate_series(1, %d) n; " +
		"ALTER TABLE %[1]s ADD PRIMARY KEY (id)"

	for i := range tables {
		table := fmt.Sprint(name, i)
		if err := errors.Join(t.Admin.CreateTopics(ctx, table), t.DB.Exec(ctx, fmt.Sprintf(create, table, t.rows))); err != nil {
			return nil, "", err
		}

		names = append(names, table)
		missed += missedSQL("UPDATE "+table+" SET name = 'missed'", "INSERT INTO "+table+" SELECT n, 'missed'", t.rows, t.missed)
	}
	return names, missed, t.DB.Exec(ctx, "VACUUM ANALYZE", "CHECKPOINT")
}

// awaitMissedRows reads the topics until each has the rows of missedSQL.
func (t *tablesRun) awaitMissedRows(ctx context.Context, topics []string) error {
	client, err := kgo.NewClient(kgo.SeedBrokers(t.Kafka.Brokers()), kgo.ConsumeTopics(topics...))
	if err != nil {
		return fmt.Errorf("opening a client of Kafka: %w", err)
	}
	defer client.Close()

	half := t.missed / 2
	left := map[string]bool{}
	for _, topic := range topics {
		for i := 1; i <= half; i++ {
			left[fmt.Sprint(topic, " ", i*(t.rows/half))] = true // updated
			left[fmt.Sprint(topic, " ", t.rows+i)] = true        // inserted
		}
	}

	for len(left) > 0 && err == nil {
		fetched := client.PollFetches(ctx)
		fetched.EachRecord(func(r *kgo.Record) { delete(left, r.Topic+" "+string(r.Key)) })
		err = fetched.Err()
	}
	return err
}

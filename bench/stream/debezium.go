package stream

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/kafkasync/kafkasync/bench/database"
	"github.com/kafkasync/kafkasync/bench/program"
	"github.com/kafkasync/kafkasync/bench/rig"
)

// debeziumWarmUp is how many rows Debezium publishes before it is measured, to warm up the JIT
// compiler.
const debeziumWarmUp = 200_000

// debezium is the contender Debezium, with default or tuned settings. Each start is a first start.
type debezium struct {
	*rig.Rig

	tuned bool
	cold  bool // it is restarted before it is measured, so its JIT compiler needs no warm-up
}

func (d debezium) start(ctx context.Context) (_ *Publisher, err error) {
	if err := errors.Join(d.DB.VacuumOrRotateLog(ctx), d.DB.EndSenders(ctx)); err != nil {
		return nil, err
	}

	table := productsTable(d.Rig)
	p := &Publisher{Rig: d.Rig, Pipeline: program.Debezium, Topic: "debezium." + table}
	if err := d.Admin.CreateTopics(ctx, p.Topic); err != nil {
		return nil, err
	}

	p.Program, err = program.NewDebezium(ctx, d.Dir, program.DebeziumConfig{
		Tables:    table,
		Tuned:     d.tuned,
		Worker:    "bootstrap.servers=" + d.Kafka.Brokers(),
		Connector: d.DB.DebeziumConfig(),
	})
	if err != nil {
		return nil, err
	}

	if err := p.Program.Start(ctx); err != nil {
		return nil, err
	}
	p.end = func(ctx context.Context) error { return errors.Join(p.Kill(), d.DB.RemovePipeline(ctx, p.Pipeline)) }

	if err := d.warmUp(ctx, p); err != nil {
		return nil, errors.Join(err, p.end(ctx))
	}
	return p, nil
}

// warmUp waits until Debezium has published some changes and is idle again.
func (d debezium) warmUp(ctx context.Context, p *Publisher) error {
	if _, err := p.awaitSender(ctx); err != nil {
		return err
	}
	before, err := p.count(ctx)
	if err != nil {
		return err
	}

	// Poll until a change has arrived in Kafka, and no more have followed for a second.
	last := before
	err = p.Await(ctx, time.Second, func() (bool, error) {
		now, err := p.count(ctx)
		if err == nil && now == before {
			err = d.DB.CommitDummyUpdate(ctx)
		}

		still := now > before && now == last
		last = now
		return still, err
	})
	if err != nil {
		return fmt.Errorf("waiting for the first message of Debezium: %w", err)
	}
	d.Progressf("Debezium was ready after %.1f s", time.Since(p.Began).Seconds())
	if d.cold {
		return nil
	}

	rows := min(d.Rows, debeziumWarmUp)
	_, err = p.measureUpdate(ctx, rows, fmt.Sprint(database.UpdateProducts, " WHERE id <= ", rows))
	return err
}

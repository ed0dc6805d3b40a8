package stream

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/bench/database"
	"github.com/kafkasync/kafkasync/bench/program"
	"github.com/kafkasync/kafkasync/bench/rig"
)

// pipeline is a kafkasync node that publishes the products. It runs only during a measurement.
type pipeline struct {
	*rig.Rig

	node        *program.Kafkasync
	name, topic string
	rule        program.Keys // of the products
}

// newPipeline writes the config file. rules follow the rule for the products.
func newPipeline(ctx context.Context, r *rig.Rig, name, topic string, rules ...program.Keys) (_ *pipeline, err error) {
	products := program.Keys{"match": productsTable(r), "topic": topic, "shared": true, "delay": program.LongDelay.String()}
	config := program.Config{
		Name: name,
		Pipeline: program.Keys{
			"source":        r.DB.Source(database.Name),
			"backfill":      "off",
			"backfill_rate": "max",
			"tables":        slices.Insert(rules, 0, products),
		},
	}
	if r.Registry != nil {
		products["format"] = r.Format
		config.Registry = program.Keys{"url": r.Registry.URL()}
	}

	p := &pipeline{Rig: r, name: name, topic: topic, rule: products}
	p.node, err = r.NewKafkasync(ctx, config)
	return p, err
}

func productsTable(r *rig.Rig) string { return r.DB.Labels().Schema + "products" }

// earlier returns the pipeline with the program of -before. The two take turns on one data
// directory.
func (p pipeline) earlier() *pipeline {
	p.node = new(*p.node)
	p.node.Path = p.Before
	return &p
}

// start closes the replication connections of earlier programs, and starts the node.
func (p *pipeline) start(ctx context.Context) (*Publisher, error) {
	if err := p.DB.EndSenders(ctx); err != nil {
		return nil, err
	}

	return &Publisher{
		Rig:      p.Rig,
		Program:  &p.node.Program,
		Pipeline: p.name,
		Topic:    p.topic,
		end:      func(context.Context) error { return p.node.Stop() },
	}, p.node.Start(ctx, "run")
}

// run calls do while the node runs.
func (p *pipeline) run(ctx context.Context, do func(*Publisher) error) error {
	return contender{ours, p.start}.run(ctx, do)
}

// startCaughtUp starts the node, and returns once it has caught up.
func (p *pipeline) startCaughtUp(ctx context.Context) (*Publisher, error) {
	if err := p.skipToLogEnd(ctx); err != nil {
		return nil, err
	}

	running, err := p.start(ctx)
	if err != nil {
		return nil, err
	}

	target, err := p.DB.LogEnd(ctx)
	if err == nil {
		err = p.awaitRestartPosition(ctx, running, target)
	}
	if err != nil {
		return nil, errors.Join(err, p.node.Stop())
	}
	return running, nil
}

// skipToLogEnd moves the start positions of all readers, and of any other pipelines, to the end of
// the WAL or binlog.
func (p *pipeline) skipToLogEnd(ctx context.Context, others ...*pipeline) error {
	if err := p.DB.VacuumOrRotateLog(ctx); err != nil {
		return err
	}
	target, err := p.DB.LogEnd(ctx)
	if err != nil {
		return err
	}

	for _, one := range append(others, p) {
		err = one.run(ctx, func(running *Publisher) error { return one.awaitRestartPosition(ctx, running, target) })
		if err != nil {
			return fmt.Errorf("skipping to the end of the log: %w", err)
		}
	}
	return p.DB.DiscardOldLog(ctx)
}

// awaitRestartPosition waits until the node has advanced so far that a restart would skip all WAL
// or binlog before target.
func (p *pipeline) awaitRestartPosition(ctx context.Context, running *Publisher, target database.Position) error {
	if _, err := running.awaitSender(ctx); err != nil {
		return err
	}

	return running.Await(ctx, 100*time.Millisecond, func() (bool, error) {
		if err := p.DB.CommitDummyUpdate(ctx); err != nil {
			return false, err
		}
		if reached, err := p.hasReached(ctx, target); !reached {
			return false, err
		}
		return p.DB.AdvanceRestartPosition(ctx, p.name, target)
	})
}

// hasReached reports whether the checkpoint has reached target. It returns an error if the pipeline
// has stopped.
func (p *pipeline) hasReached(ctx context.Context, target database.Position) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()

	status, err := p.node.Status(ctx)
	if err != nil {
		return false, err
	}
	if len(status.Pipelines) != 1 || status.Pipelines[0].State == "stopped" {
		return false, fmt.Errorf("the pipeline does not run: %+v", status.Pipelines)
	}

	at, err := p.DB.ParsePosition(status.Pipelines[0].Position)
	return err == nil && at >= target, err
}

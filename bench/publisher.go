package main

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// publisher is a CDC program under test, which streams the WAL or binlog and publishes every
// change. It is either kafkasync or a competing product.
type publisher struct {
	name  string                                       // in the report
	start func(context.Context) (*publisherRun, error) // returns once the program has caught up
}

// publisherRun is one run of a publisher.
type publisherRun struct {
	process
	pipeline string // the name to pass to database.replicationSenderThreadID
	topic    string
	end      func(context.Context) error
}

// publishers returns the programs that are compared, kafkasync first.
func (b *bench) publishers() []publisher {
	all := []publisher{{ours, b.startKafkasync}}
	if b.o.before != "" {
		all = append(all, publisher{earlierLabel, b.withEarlierProgram().startKafkasync})
	}
	if b.o.peer == peerDebezium {
		all = append(all, b.debeziumPublisher(false), b.debeziumPublisher(true))
	}
	return all
}

// forEachPublisher calls measure with each publisher, and rotates their order from
// round to round.
func (b *bench) forEachPublisher(round int, measure func(publisher) error) error {
	all := b.publishers()
	for i := range all {
		p := all[(i+round)%len(all)]
		if err := measure(p); err != nil {
			return fmt.Errorf("%s: %w", p.name, err)
		}
	}
	return nil
}

// startKafkasync starts a node and waits until it has caught up.
func (b *bench) startKafkasync(ctx context.Context) (*publisherRun, error) {
	if err := b.skipReadersToLogEnd(ctx); err != nil {
		return nil, fmt.Errorf("preparing: %w", err)
	}
	run, err := b.startNode(ctx, b.program)
	if err != nil {
		return nil, err
	}
	target, err := b.db.logEndPosition(ctx)
	if err == nil {
		err = b.waitUntilRestartPositionPasses(ctx, run, target)
	}
	if err != nil {
		return nil, errors.Join(err, run.stop())
	}
	return &publisherRun{run, databaseName, topic, func(context.Context) error { return run.stop() }}, nil
}

// measureTimeToPublish runs a statement while a CDC program is streaming. It measures the time from
// the acknowledgment of the COMMIT until Kafka has a message for each row. The program's CPU time
// counts from the start of the statement, because kafkasync reads a large transaction while it is
// being written.
func (b *bench) measureTimeToPublish(ctx context.Context, p *publisherRun, rows int, change string) (s sample, err error) {
	server, err := b.db.replicationSenderThreadID(ctx, p.pipeline)
	if err != nil {
		return s, err
	}
	// Use a new connection, which commits synchronously. The connection in b.db does not.
	writer, err := b.db.connect(ctx)
	if err != nil {
		return s, err
	}
	defer func() { err = errors.Join(err, writer.close(ctx)) }()
	start, err := countTopicRecords(ctx, b.admin, p.topic)
	if err != nil {
		return s, err
	}
	before, err := readCPUUsage(p.PID(), server)
	if err != nil {
		return s, err
	}
	began := time.Now()
	if err := writer.exec(ctx, change); err != nil {
		return s, fmt.Errorf("writing: %w", err)
	}
	committed := time.Now()
	halfway, err := readCPUUsage(p.PID(), server)
	if err != nil {
		return s, err
	}
	s.rows = rows
	if err := b.awaitMessages(ctx, p, start+int64(rows)); err != nil {
		return s, err
	}
	s.took = time.Since(committed)
	after, err := readCPUUsage(p.PID(), server)
	if err != nil {
		return s, err
	}
	b.progressf("writing took %.1f s, the messages %.1f s more", committed.Sub(began).Seconds(), s.took.Seconds())
	s.setCPUTimes(halfway, after) // count other processes' CPU time only after the commit
	s.cpu, s.librdkafka, s.sender = after.all-before.all, after.librdkafka-before.librdkafka, max(0, after.sender-before.sender)
	s.peak, err = peakMemory(p.PID())
	return s, err
}

// awaitMessages waits until the program's topic has the wanted number of messages.
func (b *bench) awaitMessages(ctx context.Context, p *publisherRun, want int64) error {
	var got int64
	last := time.Now()
	return pollEvery(ctx, 10*time.Millisecond, func() (bool, error) {
		now, err := countTopicRecords(ctx, b.admin, p.topic)
		if now > got {
			got, last = now, time.Now()
		}
		// On a busy machine, the server needs minutes to decode a transaction of 10 million rows.
		if limit := 10 * stallTimeout; err == nil && time.Since(last) > limit {
			err = fmt.Errorf("%d messages are missing, and none came for %s:\n%s", want-got, limit, p.Tail(30))
		}
		return got >= want, errors.Join(err, p.checkAlive())
	})
}

package stream

import (
	"context"
	"errors"

	"github.com/kafkasync/kafkasync/bench/database"
)

// commit is the part that measures, for each contender, the time from the COMMIT of a bulk UPDATE
// until its last message is in Kafka. The program is already streaming when the UPDATE starts.
type commit struct{ contenders }

func (cm commit) measure(ctx context.Context, r round) error {
	return cm.takeTurns(r, func(c contender) error {
		return c.run(ctx, func(p *Publisher) error {
			return r.measureSample(ctx, commitLabel, c.name, func() (sample, error) {
				return p.measureUpdate(ctx, r.Rows, database.UpdateProducts)
			})
		})
	})
}

// measureUpdate runs a statement, and measures the time from the acknowledgment of its COMMIT until
// Kafka has a message for each row. The program's CPU time counts from the start of the statement,
// because kafkasync reads a large transaction while it is being written.
func (p *Publisher) measureUpdate(ctx context.Context, rows int, sql string) (s sample, err error) {
	sender, err := p.DB.Sender(ctx, p.Pipeline)
	if err != nil {
		return s, err
	}

	// Use a new connection, which commits synchronously. The rig's connection does not.
	writer, err := p.DB.Connect(ctx, database.Name)
	if err != nil {
		return s, err
	}
	defer func() { err = errors.Join(err, writer.Close(ctx)) }()

	before, err := p.count(ctx)
	if err != nil {
		return s, err
	}

	m := meter{p.PID(), sender}
	writing, err := m.measure(rows, func() error { return writer.Exec(ctx, sql) })
	if err != nil {
		return s, err
	}
	if s, err = m.measureFrom(writing.end, rows, func() error { return p.awaitMessages(ctx, before+rows) }); err != nil {
		return s, err
	}
	p.Progressf("writing took %.1f s, the messages %.1f s more", writing.took.Seconds(), s.took.Seconds())

	s.cpu += writing.cpu
	s.librdkafka += writing.librdkafka
	s.sender += writing.sender
	return s, nil
}

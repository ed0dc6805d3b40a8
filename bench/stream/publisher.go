package stream

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/kafkasync/kafkasync/bench/poll"
	"github.com/kafkasync/kafkasync/bench/program"
	"github.com/kafkasync/kafkasync/bench/rig"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
)

// contender is a CDC program under test: kafkasync, or a competing product.
type contender struct {
	name  string // in the report
	start func(context.Context) (*Publisher, error)
}

// run calls do while the program runs.
func (c contender) run(ctx context.Context, do func(*Publisher) error) (err error) {
	p, err := c.start(ctx)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, p.end(context.WithoutCancel(ctx))) }()

	return do(p)
}

// contenders are the programs that are compared, kafkasync first. Each has caught up when its start
// returns.
type contenders []contender

func newContenders(p *pipeline) contenders {
	all := contenders{{ours, p.startCaughtUp}}
	if p.Before != "" {
		all = append(all, contender{rig.EarlierLabel, p.earlier().startCaughtUp})
	}

	if p.Peer == program.Debezium {
		const name = "Debezium " + devstack.DebeziumVersion
		all = append(all,
			contender{name, debezium{Rig: p.Rig}.start},
			contender{name + ", tuned", debezium{Rig: p.Rig, tuned: true}.start})
	}
	return all
}

// takeTurns calls measure with each contender, and rotates their order from round to round.
func (cn contenders) takeTurns(r round, measure func(contender) error) error {
	for i := range cn {
		c := cn[(i+r.number)%len(cn)]
		if err := measure(c); err != nil {
			return fmt.Errorf("%s: %w", c.name, err)
		}
	}
	return nil
}

// Publisher is a running CDC program, which publishes every change of the products.
type Publisher struct {
	*rig.Rig
	*program.Program

	Pipeline string // the name to pass to database.Server.Sender
	Topic    string

	end func(context.Context) error
}

// awaitSender waits until the server streams to the program, and returns the ID of the sending
// process or thread.
func (p *Publisher) awaitSender(ctx context.Context) (tid int, err error) {
	err = p.Await(ctx, 2*time.Millisecond, func() (bool, error) {
		tid, err = p.DB.Sender(ctx, p.Pipeline)
		return tid != 0, err
	})
	return tid, err
}

// count returns how many messages the topic has.
func (p *Publisher) count(ctx context.Context) (int, error) { return p.Admin.Count(ctx, p.Topic) }

// awaitMessages waits until the topic has the wanted number of messages.
func (p *Publisher) awaitMessages(ctx context.Context, want int) error {
	// On a busy machine, the server needs minutes to decode a transaction of 10 million rows.
	const limit = 10 * poll.StallTimeout

	got := 0
	grown := time.Now()
	return p.Await(ctx, 10*time.Millisecond, func() (bool, error) {
		now, err := p.count(ctx)
		if now > got {
			got = now
			grown = time.Now()
		}

		if err == nil && time.Since(grown) > limit {
			err = fmt.Errorf("%d messages are missing, and none came for %s", want-got, limit)
		}
		return got >= want, err
	})
}

package consumer

import (
	"context"

	"github.com/kafkasync/kafkasync"
)

// Pipelines is a Handler that passes each message to the handler of its pipeline. Use it to keep
// several databases apart, such as shards, whether or not they share a topic. Their ids can be
// equal, their versions are not comparable, and a truncate or a sweep concerns only one of them.
//
// Each handler must therefore read only its own database, and change only the rows that it has
// stored itself. A handler can be a Sync or Tables. The keys are the pipelines' names in
// kafkasync's config file; list the handler of a renamed pipeline under both names. Messages of
// other pipelines fail (see Failed).
//
// Each handler gets its part of a batch in one call, in order. Pipelines cannot be used with
// Config.LoadOffset, where a batch is one transaction.
type Pipelines map[string]Handler

// Validate returns an error if p is empty, or if one of its handlers is invalid.
func (p Pipelines) Validate() error { return p.dispatcher().validate() }

// Handle implements Handler.
func (p Pipelines) Handle(ctx context.Context, batch []kafkasync.Message) error {
	return p.dispatcher().handle(ctx, batch)
}

func (p Pipelines) dispatcher() dispatcher {
	return dispatcher{
		handlers: p,
		name:     "Pipelines",
		noun:     "pipeline",
		keyOf:    func(m *kafkasync.Message) string { return m.Pipeline },
	}
}

package consumer

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/kafkasync/kafkasync"
)

// Tables is a Handler that passes each message to the handler of its table, so that one consumer
// serves several tables. The keys are exact table names such as "public.products", not patterns.
// Messages of other tables fail (see Failed).
//
// If tables share a topic, each handler gets its part of a batch in one call, in order. Tables
// cannot be used with Config.LoadOffset, where a batch is one transaction.
type Tables map[string]Handler

// Validate returns an error if t is empty, or if one of its handlers is invalid.
func (t Tables) Validate() error {
	errs := []error{t.dispatcher().validate()}
	for _, name := range slices.Sorted(maps.Keys(t)) {
		h, ok := t[name].(tableHandler)
		if !ok {
			continue
		}

		if field, own := h.table(); own != name && own != "" {
			errs = append(errs, fmt.Errorf("consumer: the handler of table %s has the %s %s", name, field, own))
		}
	}
	return errors.Join(errs...)
}

func (s Sync[K, Row]) table() (field, name string) { return "Sync.Table", s.Table }

// Handle implements Handler.
func (t Tables) Handle(ctx context.Context, batch []kafkasync.Message) error {
	return t.dispatcher().handle(ctx, batch)
}

func (t Tables) dispatcher() dispatcher {
	return dispatcher{
		handlers: t,
		name:     "Tables",
		noun:     "table",
		keyOf:    func(m *kafkasync.Message) string { return m.Table },
	}
}

package consumer

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/kafkasync/kafkasync"
)

// dispatcher divides a batch among several handlers, for Tables and Pipelines.
type dispatcher struct {
	handlers map[string]Handler
	keyOf    func(*kafkasync.Message) string

	// For errors: the exported type, and what its keys are.
	name, noun string
}

func (d dispatcher) validate() error {
	if len(d.handlers) == 0 {
		return fmt.Errorf("consumer: %s is empty: add a handler for each %s", d.name, d.noun)
	}

	var errs []error
	for _, key := range slices.Sorted(maps.Keys(d.handlers)) {
		if d.handlers[key] == nil {
			errs = append(errs, fmt.Errorf("consumer: the handler of %s %s is nil", d.noun, key))
		} else if err := validateHandler(d.handlers[key]); err != nil {
			errs = append(errs, fmt.Errorf("the handler of %s %s: %w", d.noun, key, err))
		}
	}
	return errors.Join(errs...)
}

// The optional interfaces of a Handler.
type (
	validator    interface{ Validate() error }
	dispatching  interface{ dispatcher() dispatcher }
	tableHandler interface{ table() (field, name string) }
)

var (
	_ validator    = Tables(nil)
	_ dispatching  = Tables(nil)
	_ validator    = Pipelines(nil)
	_ dispatching  = Pipelines(nil)
	_ validator    = Sync[int, int]{}
	_ tableHandler = Sync[int, int]{}
	_ validator    = OnChange[int, int]{}
	_ tableHandler = OnChange[int, int]{}
)

func validateHandler(h Handler) error {
	if v, ok := h.(validator); ok {
		return v.Validate()
	}
	return nil
}

func (d dispatcher) loadOffsetError() error {
	return fmt.Errorf("consumer: %s cannot be used with Config.LoadOffset, "+
		"because one handler must apply the whole batch in one transaction", d.name)
}

func (d dispatcher) handle(ctx context.Context, batch []kafkasync.Message) error {
	if _, ok := CheckpointOf(ctx); ok {
		return d.loadOffsetError()
	}

	var errs []error
	var keys []string
	parts := map[string][]kafkasync.Message{}
	for i := range batch {
		m := &batch[i]
		key := d.keyOf(m)
		if d.handlers[key] == nil {
			errs = append(errs, Failed(*m, fmt.Errorf("consumer.%s has no handler for the %s %s", d.name, d.noun, key)))
			continue
		}

		if parts[key] == nil {
			keys = append(keys, key)
		}
		parts[key] = append(parts[key], *m)
	}

	for _, key := range keys {
		err := d.handlers[key].Handle(ctx, parts[key])
		errs = append(errs, err)
		if !isNilOrPerMessageFailure(err) {
			break // the whole batch is retried
		}
	}
	return errors.Join(errs...)
}

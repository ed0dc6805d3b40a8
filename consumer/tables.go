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
// serves several tables. The keys are table names as the source has them, such as
// "public.products". Messages of other tables fail (see Failed).
//
// If tables share a topic, each handler gets its part of a batch in one call, in order. Tables
// cannot be used with Config.LoadOffset, where a batch is one transaction.
type Tables map[string]Handler

var errTablesWithLoadOffset = errors.New("consumer: Tables cannot be used with Config.LoadOffset, " +
	"because one handler must apply the whole batch in one transaction")

// Validate returns an error if t is empty, or if one of its handlers is invalid.
func (t Tables) Validate() error {
	if len(t) == 0 {
		return errors.New("consumer: Tables is empty: add a handler for each table")
	}
	var errs []error
	for _, name := range slices.Sorted(maps.Keys(t)) {
		if t[name] == nil {
			errs = append(errs, fmt.Errorf("consumer: the handler of table %s is nil", name))
		} else if err := validateHandler(t[name]); err != nil {
			errs = append(errs, fmt.Errorf("the handler of table %s: %w", name, err))
		} else if s, ok := t[name].(interface{ table() string }); ok && s.table() != name {
			errs = append(errs, fmt.Errorf("consumer: the handler of table %s has the Sync.Table %s", name, s.table()))
		}
	}
	return errors.Join(errs...)
}

func (s Sync[K, Row]) table() string { return s.Table }

func validateHandler(h Handler) error {
	if v, ok := h.(interface{ Validate() error }); ok {
		return v.Validate()
	}
	return nil
}

// Handle implements Handler.
func (t Tables) Handle(ctx context.Context, batch []kafkasync.Message) error {
	if _, ok := CheckpointOf(ctx); ok {
		return errTablesWithLoadOffset
	}
	var errs []error
	var names []string
	parts := map[string][]kafkasync.Message{}
	for i := range batch {
		m := &batch[i]
		if t[m.Table] == nil {
			errs = append(errs, Failed(*m, fmt.Errorf("consumer.Tables has no handler for the table %s", m.Table)))
		} else if parts[m.Table] = append(parts[m.Table], *m); len(parts[m.Table]) == 1 {
			names = append(names, m.Table)
		}
	}
	for _, name := range names {
		err := t[name].Handle(ctx, parts[name])
		if errs = append(errs, err); !isNilOrPerMessageFailure(err) {
			break // the whole batch is retried
		}
	}
	return errors.Join(errs...)
}

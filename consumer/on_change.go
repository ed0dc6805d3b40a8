package consumer

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/deadletter"
)

// OnChange is a Handler for effects, such as a webhook or an eviction from a cache. It calls a
// function for each change of the columns that the table's rule lists under "track".
//
// The changes of one row arrive in commit order, at least once. A repeated change has the same
// Change.ID, and may follow later changes. A failed change holds up only the later changes of its
// row. If it becomes a dead letter, they follow it there, until it is redriven or discarded.
//
// K is the type of the row's id (see ID), and Row a struct of the tracked columns (see Payload).
//
// The consumer must set Config.Start, and can have no other kind of handler. Combine several
// OnChanges with Tables or Pipelines.
type OnChange[K comparable, Row any] struct {
	Table string // an exact name such as "public.orders", not a pattern; other tables' messages fail

	// Change is called for one change at a time, but concurrently for different partitions. After
	// an error, the change is retried as if it were marked with Failed. It may return Rejected.
	Change func(ctx context.Context, c Change[K, Row]) error
	// Gap is called when the table may have changed without calls of Change: after a truncate or a
	// backfill of the table, after a loss of messages in Kafka or an operator's skip, and if a group
	// without offsets does not start at the first message. One cause can lead to several calls. A
	// failed call is retried.
	Gap func(ctx context.Context, g Gap) error

	// Delayed passes each change a second time, with its delay message. A cache needs that, because
	// a reader may have stored the old row just after the first eviction.
	Delayed bool
}

// Change is one change of a row's tracked columns.
type Change[K comparable, Row any] struct {
	// ID is the same each time that this change arrives. Store it to skip repeats, or pass it on as
	// an idempotency key.
	ID    string
	RowID K

	// Old and New hold only the columns that have changed. An insert changes its columns from NULL,
	// and a delete to NULL.
	Old, New Row
	Columns  []string // those that have changed

	Message kafkasync.Message
}

// Changed reports whether a column has changed.
func (c Change[K, Row]) Changed(column string) bool { return slices.Contains(c.Columns, column) }

// Validate returns an error if a field is not set, or K or Row cannot be decoded.
func (h OnChange[K, Row]) Validate() error {
	_, idErr := idDecoderFor[K]()
	_, rowErr := rowFieldsOf[Row]()
	errs := []error{idErr, rowErr}

	require := func(field string, isSet bool) {
		if !isSet {
			errs = append(errs, fmt.Errorf("consumer: OnChange.%s must be set", field))
		}
	}
	require("Table", h.Table != "")
	require("Change", h.Change != nil)
	require("Gap", h.Gap != nil)
	return errors.Join(errs...)
}

func (h OnChange[K, Row]) table() (field, name string) { return "OnChange.Table", h.Table }

func (h OnChange[K, Row]) traits() handlerTraits {
	return handlerTraits{gapCallbacks: []func(context.Context, Gap) error{h.reportGap}, wantsDelayed: h.Delayed}
}

// validateForOnChange refuses what would repeat, reorder or hide the effects of an OnChange.
func (r *run) validateForOnChange() error {
	var errs []error
	refuse := func(isWrong bool, why string) {
		if isWrong && r.traits.isOnChange() {
			errs = append(errs, errors.New("consumer: OnChange "+why))
		}
	}

	refuse(r.cfg.Start == Start{}, "needs Config.Start: with consumer.Latest(), a new group handles only new changes, "+
		"and with consumer.Earliest(), all that the topic still has")
	refuse(r.cfg.Overtake, "cannot be used with Config.Overtake, which passes changes out of order")
	refuse(r.cfg.LoadOffset != nil, "cannot be used with Config.LoadOffset: store each Change.ID in the transaction instead")
	refuse(r.cfg.OnGap != nil, "cannot be used with Config.OnGap: OnChange.Gap is called instead")
	refuse(r.traits.hasOthers, "cannot share a consumer with another kind of handler: run a second consumer with its own Name")
	return errors.Join(errs...)
}

// Handle implements Handler. It stops at the first error, so a Consumer passes one message at a
// time.
func (h OnChange[K, Row]) Handle(ctx context.Context, batch []kafkasync.Message) error {
	if r, ok := ctx.Value(runKey{}).(*run); ok && !r.traits.isOnChange() {
		return errors.New("consumer: a handler that wraps an OnChange must return it from a method Unwrap() consumer.Handler")
	}

	for i := range batch {
		if err := h.handleMessage(ctx, &batch[i]); err != nil {
			return err
		}
	}
	return nil
}

func (h OnChange[K, Row]) handleMessage(ctx context.Context, m *kafkasync.Message) error {
	gap := Gap{Topic: m.Topic, Partition: m.Partition, From: m.Offset, To: m.Offset}
	switch {
	case m.Table != h.Table:
		return fmt.Errorf("the message is for the table %s, but OnChange.Table is %s", m.Table, h.Table)
	case m.Op == kafkasync.Truncated:
		gap.Truncated = true
		gap.Cause = "the table was truncated or dropped"
		return h.reportGap(ctx, gap)
	case m.Sweep > 0:
		gap.Cause = "the table was resent, as it is after changes were missed"
		return h.reportGap(ctx, gap)
	case m.Changes == nil, m.Delayed > 0 && !h.Delayed:
		return nil
	}

	change, err := decodeChange[K, Row](ctx, m)
	if err != nil {
		return Rejected(*m, &deadletter.RowDataError{Summary: "the change does not fit the types of the OnChange", Err: err})
	}
	return h.Change(ctx, change)
}

func (h OnChange[K, Row]) reportGap(ctx context.Context, g Gap) error {
	g.Table = h.Table
	return h.Gap(ctx, g)
}

func decodeChange[K comparable, Row any](ctx context.Context, m *kafkasync.Message) (c Change[K, Row], err error) {
	c = Change[K, Row]{ID: m.ChangeID(), Message: *m}
	if c.RowID, err = ID[K](m); err != nil {
		return c, err
	}

	fields, err := rowFieldsOf[Row]()
	if err != nil {
		return c, err
	}
	columns, err := parseChanges(m.Changes)
	if err != nil {
		return c, err
	}

	for _, one := range columns {
		c.Columns = append(c.Columns, one.is.name)
		if _, found := fields.find(one.is.name); !found {
			warnOnce(ctx, m.Table, "a tracked column has no field in the row type of an OnChange", "column", one.is.name)
		}

		if err := errors.Join(fields.set(&c.Old, one.was), fields.set(&c.New, one.is)); err != nil {
			return c, err
		}
	}
	return c, nil
}

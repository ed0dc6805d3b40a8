package consumer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// Destination is the copy that a Sync writes, as Verify reads it. Doc is a row as it is stored. It
// should include the row's version, by which Verify sees that the consumer is still writing a row.
//
// A Destination may also have the method HasAll(ctx, ids []K) (bool, error). If that reports true,
// Verify does not call Read to look for missing rows.
type Destination[K comparable, Row, Doc any] interface {
	// Scan passes all stored rows to visit, about a thousand at a time, and returns the first error.
	// It may omit the rows that are written meanwhile. A call of visit can take minutes.
	Scan(ctx context.Context, visit func(map[K]Doc) error) error
	// Read returns those of the rows that are stored, including the latest writes.
	Read(ctx context.Context, ids []K) (map[K]Doc, error)
	// Equal reports whether doc is what Upsert would store for row, whatever its version.
	Equal(row Row, doc Doc) bool
}

// Verification tells Verify how to list the table, and how to wait for the consumer. Only Timeout
// is optional.
type Verification[K comparable] struct {
	// IDs returns about a thousand ids of the table in key order: those after the given id, or the
	// first ones if it is nil. It returns none at the end. It may include rows that Load omits.
	IDs func(ctx context.Context, after *K) ([]K, error)

	Consumer  Config    // as for Barrier
	Publisher Publisher // its Pipeline must be set
	// Position returns the database's current position. BarrierAt lists the queries.
	Position func(ctx context.Context) (string, error)
	// Timeout limits each wait for the consumer to catch up; default 5 minutes.
	Timeout time.Duration
}

func (v *Verification[K]) validate() error {
	if v.IDs == nil || v.Position == nil || v.Publisher.Pipeline == "" {
		return errors.New("consumer: Verification.IDs, Verification.Position and Verification.Publisher.Pipeline must be set")
	}
	return nil
}

// Verify compares a destination with its table, through s.Load, and reports the rows that differ.
// It writes nothing, and its memory does not depend on the table's size. Any process may call it
// while the consumer runs.
//
// A row counts as wrong only if it stays so after the consumer has caught up, while neither the row
// nor its copy changes. With an error, the report holds what was found until then.
func Verify[K comparable, Row, Doc any](ctx context.Context, s Sync[K, Row], d Destination[K, Row, Doc], v Verification[K]) (Report[K], error) {
	if err := errors.Join(s.Validate(), v.validate()); err != nil {
		return Report[K]{}, err
	}
	if err := v.requireStartedConsumer(ctx); err != nil {
		return Report[K]{}, err
	}
	return verify(ctx, s, d, &v, v.catchUp)
}

func verify[K comparable, Row, Doc any](
	ctx context.Context, s Sync[K, Row], d Destination[K, Row, Doc], v *Verification[K], catchUp func(context.Context) error,
) (Report[K], error) {
	r := &verifier[K, Row, Doc]{
		loader:      checkedLoader[K, Row]{load: s.Load},
		destination: d,
		catchUp:     catchUp,
		suspects:    map[K]bool{},
		report:      Report[K]{Pipeline: v.Publisher.Pipeline, Table: s.Table, Consumer: v.Consumer.Name},
	}

	if err := r.run(ctx, v.IDs); err != nil {
		return r.report, fmt.Errorf("consumer: verifying the copy of %s: %w", s.Table, err)
	}
	return r.report, nil
}

// maxSuspects is how many differences are collected before they are checked again.
const maxSuspects = 10_000

// verifier is the state of one call of Verify.
type verifier[K comparable, Row, Doc any] struct {
	loader      checkedLoader[K, Row]
	destination Destination[K, Row, Doc]
	catchUp     func(context.Context) error

	suspects map[K]bool // differed at first sight
	report   Report[K]
}

// run loads each row once. The stored rows show what is extra or different, and the table's ids
// what is missing.
func (v *verifier[K, Row, Doc]) run(ctx context.Context, listIDs func(context.Context, *K) ([]K, error)) error {
	if err := v.catchUp(ctx); err != nil {
		return err
	}

	if err := v.destination.Scan(ctx, func(docs map[K]Doc) error { return v.compareStored(ctx, docs) }); err != nil {
		return err
	}

	for after := (*K)(nil); ; {
		ids, err := listIDs(ctx, after)
		if err != nil {
			return fmt.Errorf("listing the table's ids: %w", err)
		}
		if len(ids) == 0 {
			return v.recheckSuspects(ctx)
		}
		if after != nil && slices.Contains(ids, *after) {
			return fmt.Errorf("Verification.IDs returned the id %v again, but must return only the ids after it", *after)
		}

		if err := v.findMissing(ctx, ids); err != nil {
			return err
		}
		after = new(ids[len(ids)-1])
	}
}

func (v *verifier[K, Row, Doc]) compareStored(ctx context.Context, docs map[K]Doc) error {
	v.report.Stored += int64(len(docs))
	return v.compare(ctx, slices.Collect(maps.Keys(docs)), docs)
}

func (v *verifier[K, Row, Doc]) findMissing(ctx context.Context, ids []K) error {
	if counter, ok := v.destination.(interface {
		HasAll(context.Context, []K) (bool, error)
	}); ok {
		if all, err := counter.HasAll(ctx, ids); all || err != nil {
			return err
		}
	}

	docs, err := v.destination.Read(ctx, ids)
	if err != nil {
		return err
	}

	absent := slicesx.WithoutFunc(ids, func(id K) bool { return lookUp(docs, id).exists })
	return v.compare(ctx, absent, docs)
}

// compare loads rows, and keeps those that differ from docs as suspects.
func (v *verifier[K, Row, Doc]) compare(ctx context.Context, ids []K, docs map[K]Doc) error {
	rows, err := v.loader.loadRows(ctx, ids)
	if err != nil {
		return err
	}

	for _, id := range ids {
		if !v.matches(rows[id], lookUp(docs, id)) {
			v.suspects[id] = true
		}
	}

	if len(v.suspects) < maxSuspects {
		return nil
	}
	return v.recheckSuspects(ctx)
}

// optional is a value that may not exist.
type optional[T any] struct {
	value  T
	exists bool
}

func lookUp[K comparable, T any](all map[K]T, id K) optional[T] {
	value, exists := all[id]
	return optional[T]{value, exists}
}

func (v *verifier[K, Row, Doc]) matches(row loadedRow[Row], doc optional[Doc]) bool {
	if row.err != nil || row.exists != doc.exists {
		return false
	}
	return !row.exists || v.destination.Equal(row.value, doc.value)
}

func (v *Verification[K]) timeout() time.Duration { return cmp.Or(v.Timeout, 5*time.Minute) }

package consumer

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/bisect"
)

const (
	// maxWitnesses is how many ids of existing rows are kept for each table of each pipeline.
	maxWitnesses = 10
	// maxFailedProbes is how many witnesses must fail to show an outage.
	maxFailedProbes = 3
	// maxBlindLoads is how many calls of Load may fail in search of a first row that can be loaded.
	maxBlindLoads = 32
)

// rowLoader calls Load, and narrows a failure down to its rows. See Sync.Isolate.
//
// Only a witness tells a bad row from an outage: a row that Load has returned before, and still
// returns. An empty result proves nothing, because Load may fail on every row that exists.
type rowLoader[K comparable, Row any] struct {
	sync      Sync[K, Row]
	witnesses *sync.Map // by origin, the ids of rows that Load has returned lately
	origin    [2]string // the pipeline and the table; one shard does not have another's rows
}

// loadRows returns the rows that Load finds. With Isolate, it adds the bad ones to rows.failed.
func (s Sync[K, Row]) loadRows(ctx context.Context, rows *changedRows[K], ids []K) (map[K]Row, error) {
	if !s.Isolate {
		return s.Load(ctx, ids)
	}

	r, _ := ctx.Value(runKey{}).(*run) // nil if Sync was not called by a Consumer
	l := rowLoader[K, Row]{
		sync:      s,
		witnesses: &cmp.Or(r, new(run)).witnesses,
		origin:    [2]string{rows.newest[ids[0]].Pipeline, s.Table},
	}

	all := make(map[K]Row, len(ids))
	load := func(part []K) error {
		loaded, err := s.Load(ctx, slices.Clone(part))
		if err == nil {
			maps.Copy(all, loaded)
			l.remember(loaded)
		}
		return err
	}

	var proven bool // a witness has shown that Load works
	var blind int   // failures without that proof
	shouldSplit := func(err error) bool {
		if isTableGone(err) {
			return false
		}

		var outage error
		proven, outage = l.probe(ctx)
		if !proven && !bisect.IsPanic(err) {
			blind++
		}
		return outage == nil && blind <= maxBlindLoads
	}

	var unproven []K // the rows that failed while nothing showed that Load works
	failRow := func(id K, err error) {
		rows.failed[id] = err
		if !proven && !bisect.IsPanic(err) {
			unproven = append(unproven, id)
		}
	}

	if err := bisect.Run(ids, load, shouldSplit, failRow); err != nil || len(unproven) == 0 {
		return all, err
	}

	proven, outage := l.probe(ctx)
	if !proven {
		for _, id := range unproven {
			rows.failed[id] = &unprovenError{rows.failed[id]}
		}
	}
	return all, outage
}

// unprovenError is the error of a row for which an outage is not ruled out. It does not count
// against Config.Retries. The later messages pass the row, and may supply a witness.
type unprovenError struct{ error }

func (e *unprovenError) Unwrap() error { return e.error }

func (l rowLoader[K, Row]) remember(loaded map[K]Row) {
	ids := l.witnessIDs()
	for id := range loaded {
		if !slices.Contains(ids, id) {
			ids = append(ids, id)
			l.witnesses.Store(l.origin, ids[max(0, len(ids)-maxWitnesses):])
			return
		}
	}
}

func (l rowLoader[K, Row]) witnessIDs() []K {
	value, _ := l.witnesses.Load(l.origin)
	ids, _ := value.([]K)
	return slices.Clone(ids)
}

// probe loads one witness after the other, the newest first, until Load returns one. A witness may
// have been deleted or gone bad since. probe returns an error in an outage.
func (l rowLoader[K, Row]) probe(ctx context.Context) (proven bool, _ error) {
	failures := 0
	for _, id := range slices.Backward(l.witnessIDs()) {
		err := bisect.Catch(func() error {
			loaded, err := l.sync.Load(ctx, []K{id})
			proven = err == nil && len(loaded) > 0
			return err
		})

		if proven {
			return true, nil
		}
		if err != nil {
			failures++
		}
		if failures == maxFailedProbes {
			return false, err
		}
	}
	return false, context.Cause(ctx)
}

// writeRows calls Upsert or Delete. With Sync.Isolate, it narrows a panic down to its rows.
func writeRows[T any](
	ctx context.Context, isolate bool, rows []T, write func(context.Context, []T) error, of func(T) kafkasync.Message,
) error {
	if !isolate {
		return write(ctx, rows)
	}

	var failed []error
	err := bisect.Run(rows, func(part []T) error {
		err := write(ctx, slices.Clone(part))
		if isNilOrPerMessageFailure(err) {
			failed = append(failed, err)
			return nil
		}
		return err
	}, bisect.IsPanic, func(row T, err error) { failed = append(failed, Failed(of(row), err)) })

	return errors.Join(append(failed, err)...)
}

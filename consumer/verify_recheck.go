package consumer

import (
	"context"
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

const (
	// confirmations is in how many rounds in a row a difference must be the same. One round is not
	// enough: a row can change, and change back, between two loads.
	confirmations = 3
	// maxRounds ends the checks of a row that keeps changing.
	maxRounds = 10
	// roundPause gives the change that has made a row a suspect time to become visible.
	roundPause = 250 * time.Millisecond
)

// difference is a row that has differed in every round so far.
type difference[Row, Doc any] struct {
	row       loadedRow[Row]
	doc       optional[Doc]
	unchanged int // rounds in a row in which row and doc were the same
}

// recheckSuspects reports the suspects that are really wrong, and forgets all.
//
// In each round the consumer catches up, and then the copy and the row are read. If the row is as
// it was before the round, the consumer has had every chance to store it.
func (v *verifier[K, Row, Doc]) recheckSuspects(ctx context.Context) error {
	ids := slices.Collect(maps.Keys(v.suspects))
	clear(v.suspects)

	rows, err := v.loader.loadRows(ctx, ids)
	if err != nil {
		return err
	}
	open := make(map[K]*difference[Row, Doc], len(ids))
	for _, id := range ids {
		open[id] = &difference[Row, Doc]{row: rows[id]}
	}

	for round := 0; round < maxRounds && len(open) > 0; round++ {
		if err := v.runRound(ctx, open); err != nil {
			return err
		}
	}

	for id := range open {
		v.report.Busy.add(id)
	}
	return nil
}

// runRound removes the rows from open that it can decide.
func (v *verifier[K, Row, Doc]) runRound(ctx context.Context, open map[K]*difference[Row, Doc]) error {
	if err := wait.Sleep(ctx, roundPause); err != nil {
		return err
	}
	if err := v.catchUp(ctx); err != nil {
		return err
	}

	for ids := range slices.Chunk(slices.Collect(maps.Keys(open)), verifiedRowsPerLoad) {
		docs, err := v.destination.Read(ctx, ids)
		if err != nil {
			return err
		}
		rows, err := v.loader.loadRows(ctx, ids)
		if err != nil {
			return err
		}

		for _, id := range ids {
			s, doc := open[id], lookUp(docs, id)
			if v.matches(s.row, doc) || v.matches(rows[id], doc) {
				delete(open, id)
				continue
			}

			s.observe(rows[id], doc)
			if s.unchanged == confirmations {
				v.reportWrong(id, s)
				delete(open, id)
			}
		}
	}
	return nil
}

func (s *difference[Row, Doc]) observe(row loadedRow[Row], doc optional[Doc]) {
	switch {
	case (row.err == nil) != (s.row.err == nil), !reflect.DeepEqual(row.optional, s.row.optional):
		s.unchanged = 0
	case !reflect.DeepEqual(doc, s.doc):
		s.unchanged = 1
	default:
		s.unchanged++
	}
	s.row, s.doc = row, doc
}

func (v *verifier[K, Row, Doc]) reportWrong(id K, s *difference[Row, Doc]) {
	switch {
	case s.row.err != nil:
		v.report.Unloadable.add(id)
		v.report.LoadError = s.row.err
	case !s.doc.exists:
		v.report.Missing.add(id)
	case !s.row.exists:
		v.report.Extra.add(id)
	default:
		v.report.Different.add(id)
	}
}

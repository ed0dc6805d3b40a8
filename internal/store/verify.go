package store

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/wait"
)

const (
	// The most rows that a verification loads in a second, if an operator has ordered it and if nobody has.
	orderedRate, automaticRate = 20_000, 1000
	// mostSuspects is how many documents that seem to differ are collected before they are looked at again.
	mostSuspects = 10_000
	// looks is how often a suspect is looked at again. One look would do, but for a row that is changed and changed back meanwhile.
	looks = 2
	// mostExamples is how many IDs a result names.
	mostExamples = 10
)

// verifier compares a target with its query while both change. It takes no lock and no snapshot. A document that differs is only a suspect:
// its message may be on its way. It is wrong if it still differs once the store has caught up, and its row has not changed since.
type verifier struct {
	*fill
	result   record.Verification
	after    string // where the walk through the table goes on
	walked   bool   // that walk has ended
	suspects map[string]pair
	// wrong holds the IDs of the extra documents that were found: a listing may return one twice.
	wrong map[string]bool
}

// pair holds the hashes of one document, as the query makes it and as the target has it.
type pair struct{ want, got state }

type state struct {
	exists bool
	hash   uint64
}

// errReplaced ends a verification when another one has been ordered, or another process is in charge.
var errReplaced = errors.New("another verification runs")

// verify runs the verification that the record asks for.
func (f *fill) verify(ctx context.Context, answer *record.Answer, known *record.Fill) error {
	if known != answer.Record.Served || f.target.Reader == nil || !answer.Record.Verification.Runs() {
		return nil
	}
	// After an error it goes on where it was: a large table would else never be done.
	if wanted := answer.Record.Verification; f.verifier == nil || f.verifier.result.ID != wanted.ID {
		f.verifier = &verifier{fill: f, result: *wanted, suspects: map[string]pair{}, wrong: map[string]bool{}}
		f.checked.Store(0)
	}
	v := f.verifier
	switch err := v.run(ctx); {
	case errors.Is(err, errReplaced):
		return nil
	case err != nil:
		return fmt.Errorf("verifying: %w", err)
	}
	r := &v.result
	f.store.cfg.Logger.InfoContext(ctx, "the store was verified", "checked", r.Checked, "missing", r.Missing, "different", r.Different, "extra", r.Extra, "repaired", r.Repaired)
	return f.store.tell(ctx, record.Event{Fill: f.name, Verified: r})
}

// run walks through the table for what is missing or different, and then through the target for what is extra. So the two need no common order.
func (v *verifier) run(ctx context.Context) error {
	for !v.walked {
		keys, next, err := v.documents.Keys(ctx, v.after, mostKeys)
		if err != nil {
			return err
		}
		if err := v.page(ctx, keys, true); err != nil {
			return err
		}
		v.after, v.walked = next, next == ""
	}
	if err := v.confirm(ctx); err != nil {
		return err
	}
	has, err := v.target.Reader.Count(ctx, v.name)
	if err != nil {
		return err
	}
	if v.result.Automatic && 2*v.result.Checked < has { // the table may have been emptied by mistake, and only a person may decide that
		v.result.Repair = false
	}
	if err := v.list(ctx, math.MaxInt64, func(ids []string) error { return v.page(ctx, ids, false) }); err != nil {
		return err
	}
	return v.confirm(ctx)
}

// page compares some documents, whose IDs are from the table or from the target. Each walk takes the differences that the other one cannot find.
func (v *verifier) page(ctx context.Context, ids []string, ofTable bool) error {
	if a := v.store.answer.Load(); !a.InCharge || !a.Record.Verification.Runs() || a.Record.Verification.ID != v.result.ID {
		return errReplaced
	}
	if len(v.suspects) >= mostSuspects {
		if err := v.confirm(ctx); err != nil {
			return err
		}
	}
	began := time.Now()
	pairs, err := v.compare(ctx, ids)
	if err != nil {
		return err
	}
	for id, p := range pairs {
		if ofTable && p.want.exists {
			v.result.Checked++
		}
		if p.want != p.got && p.want.exists == ofTable && !v.wrong[id] {
			v.suspects[id] = p
		}
	}
	v.checked.Store(v.result.Checked)
	rate := time.Duration(orderedRate)
	if v.result.Automatic {
		rate = automaticRate
	}
	if !wait.For(ctx, time.Duration(len(ids))*time.Second/rate-time.Since(began)) {
		return context.Cause(ctx)
	}
	return nil
}

// compare returns both hashes of each document. A document that the query cannot make always counts as different.
func (v *verifier) compare(ctx context.Context, ids []string) (map[string]pair, error) {
	pairs := make(map[string]pair, len(ids))
	err := v.load(ctx, withVersion(ids, 0), func(loaded []Document, refused map[string]error) error {
		part := make([]string, len(loaded))
		for i := range loaded {
			part[i] = loaded[i].ID
		}
		hashes, err := v.target.Reader.Hashes(ctx, v.name, part)
		for _, d := range loaded {
			var p pair
			p.got.hash, p.got.exists = hashes[d.ID]
			switch {
			case refused[d.ID] != nil:
				p.want = state{exists: true, hash: 2} // a Hash is odd
			case d.Body != nil:
				p.want = state{exists: true, hash: Hash(d.Body)}
			}
			pairs[d.ID] = p
		}
		return err
	})
	return pairs, err
}

// confirm finds out which of the suspects are wrong, counts them, and repairs them if it is to.
func (v *verifier) confirm(ctx context.Context) error {
	for i := 0; i < looks && len(v.suspects) > 0; i++ {
		if err := v.catchUp(ctx); err != nil {
			return err
		}
		now, err := v.compare(ctx, slices.Collect(maps.Keys(v.suspects)))
		if err != nil {
			return err
		}
		// A row that has changed has a message, which writes the whole document anew.
		maps.DeleteFunc(v.suspects, func(id string, before pair) bool { return now[id] != before })
	}
	ids, r := slices.Sorted(maps.Keys(v.suspects)), &v.result
	for _, id := range ids {
		switch p := v.suspects[id]; {
		case !p.got.exists:
			r.Missing++
		case p.want.exists:
			r.Different++
		default:
			r.Extra++
			if len(v.wrong) < mostSuspects {
				v.wrong[id] = true
			}
		}
		if len(r.Examples) < mostExamples {
			r.Examples = append(r.Examples, shortened(id, mostReason))
		}
	}
	clear(v.suspects)
	if !r.Repair || len(ids) == 0 {
		return nil
	}
	return v.repair(ctx, ids)
}

// repair writes documents anew, and counts those that are right afterwards.
func (v *verifier) repair(ctx context.Context, ids []string) error {
	if err := v.rewrite(ctx, ids); err != nil {
		return err
	}
	now, err := v.compare(ctx, ids)
	for _, p := range now {
		if p.want == p.got {
			v.result.Repaired++
		}
	}
	return err
}

// catchUp waits until the fill has all changes that are committed now: the pipeline has published them, the rows that they touch were looked
// up, and the consumers are past all that.
func (v *verifier) catchUp(ctx context.Context) error {
	// The pipeline knows its lag only by what the server has told it, a moment ago.
	const margin = time.Second
	began := time.Now()
	published := func(a *record.Answer) bool { return a.Unpublished >= 0 && a.Unpublished+margin < time.Since(began) }
	answer, err := v.await(ctx, published)
	if err != nil {
		return err
	}
	if len(answer.Lookups) > 0 {
		lookedUp := func(a *record.Answer) bool {
			return !slices.ContainsFunc(a.Lookups, func(id uint64) bool { return slices.Contains(answer.Lookups, id) })
		}
		if _, err := v.await(ctx, lookedUp); err != nil {
			return err
		}
	}
	return consumer.Barrier(ctx, v.group)
}

// await asks the leader until its answer is as wanted.
func (v *verifier) await(ctx context.Context, wanted func(*record.Answer) bool) (*record.Answer, error) {
	for wait.For(ctx, record.ReportEvery/4) {
		if answer, err := v.store.report(ctx, record.Report{}); err == nil && wanted(answer) { // the task that reports logs an error
			return answer, nil
		}
	}
	return nil, context.Cause(ctx)
}

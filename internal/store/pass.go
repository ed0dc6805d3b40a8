package store

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/store/record"
)

const (
	// flushEvery is how long a pass collects suspects before it writes them.
	flushEvery = 5 * time.Second
	// saveEvery is how often a pass stores its cursor.
	saveEvery = time.Minute
)

// pass is one reconciliation of a fill. Unlike a verification, it does not assume that a message follows when a row changes: it writes
// every document that differs.
type pass struct {
	scan

	id       int
	rewrite  bool // see record.Pass
	progress record.PassProgress
	guard    record.DeleteGuard // with the deletes that are not reported yet
	left     int64              // documents in the target; counted by each flush before it writes

	suspects       map[string]state // the query's side of the documents that seemed to differ
	held           map[string]bool  // the walk and the listing may both find a document; bounded by maxSuspects
	flushed, saved time.Time
}

// reconcile starts the pass that is due, or resumes the current one. The leader does that for a target that cannot be read back.
func (f *fill) reconcile(ctx context.Context, answer *record.Answer, known *record.Fill) error {
	if known != answer.Record.Served || f.target.Reader == nil || known.Lost() || known.Passes.Current == nil && !known.Passes.Due(answer.Now) {
		return nil
	}
	err := f.runPass(ctx, &known.Passes)
	if errors.Is(err, errReplaced) {
		f.pass = nil
	} else if err != nil {
		return fmt.Errorf("reconciling: %w", err)
	}
	return nil
}

func (f *fill) runPass(ctx context.Context, passes *record.Passes) error {
	count, err := f.target.Reader.Count(ctx, f.name)
	if err != nil {
		return err
	}
	if passes.Current == nil {
		if err := f.store.tell(ctx, record.Event{Fill: f.name, Pass: &record.PassEvent{ID: passes.NextID(), Documents: count}}); err != nil {
			return err
		}
		if passes = &f.known().Passes; passes.Current == nil { // the leader is of an earlier release
			return errReplaced
		}
	}
	current := passes.Current
	if f.pass == nil || f.pass.id != current.ID {
		if current.Walked {
			// A listing has no stored cursor. If it started over after each deployment, a large store would never get another walk.
			end := &record.PassEvent{ID: current.ID, Progress: &current.PassProgress, Ended: true}
			return f.store.tell(ctx, record.Event{Fill: f.name, Pass: end, RequestPass: "a restart interrupted the previous reconciliation"})
		}
		f.pass = newPass(f, passes, count)
	}
	if err := f.documents.Await(ctx, current.Commits()); err != nil {
		return err
	}
	// A consumer may have loaded a document before the change that requested this pass, and not written it yet. The walk would see no
	// difference, and the stale write would land after the pass. A store with regular passes gets another one anyway.
	if passes.Regular == "" {
		if err := f.barrier(ctx); err != nil {
			return err
		}
	}
	if err := f.pass.run(ctx); err != nil {
		return err
	}
	f.pass = nil
	return nil
}

func newPass(f *fill, passes *record.Passes, count int64) *pass {
	current, now := passes.Current, time.Now()
	p := &pass{
		scan: scan{fill: f, pacer: f.store.pacer, cursor: current.Cursor},
		id:   current.ID, rewrite: current.Rewrite, progress: current.PassProgress, guard: passes.Guard,
		suspects: map[string]state{}, held: map[string]bool{}, flushed: now, saved: now,
	}
	p.guard.Peak = max(p.guard.Peak, count)
	return p
}

func (p *pass) run(ctx context.Context) error {
	if err := p.walk(ctx, func(pairs map[string]pair) error { return p.page(ctx, pairs) }); err != nil {
		return err
	}
	if err := p.flush(ctx); err != nil {
		return err
	}
	if p.progress.Checked > maxSuspects { // the listing of a small store is over in a moment
		if err := p.save(ctx, false); err != nil {
			return err
		}
	}
	if err := p.listUnseen(ctx, func(pairs map[string]pair) error { return p.page(ctx, pairs) }); err != nil {
		return err
	}
	if err := p.flush(ctx); err != nil {
		return err
	}
	if r := &p.progress; r.Written+r.Deleted > 0 {
		p.fill.store.cfg.Logger.DebugContext(ctx, "a reconciliation pass has ended", "checked", r.Checked, "written", r.Written, "deleted", r.Deleted)
	}
	return p.save(ctx, true)
}

// page collects the suspects of a page. What can fail comes first, so that a repeated page is not counted twice.
func (p *pass) page(ctx context.Context, pairs map[string]pair) error {
	known := p.fill.known()
	if current := known.Passes.Current; !p.fill.store.answer.Load().InCharge || current == nil || current.ID != p.id {
		return errReplaced
	}
	if len(p.suspects) >= maxSuspects || time.Since(p.flushed) >= flushEvery {
		if err := p.flush(ctx); err != nil {
			return err
		}
		if time.Since(p.saved) >= saveEvery { // right after a flush, no suspect is before the cursor
			if err := p.save(ctx, false); err != nil {
				return err
			}
		}
	}
	listed := reasonsOf(known) // these have their own retries
	for id, one := range pairs {
		if one.want.exists && !p.walked {
			p.progress.Checked++
		}
		if _, refused := listed[id]; one.want != one.got && !refused && !p.held[id] {
			p.suspects[id] = one.want
		}
	}
	return nil
}

func (p *pass) save(ctx context.Context, ended bool) error {
	progress := p.progress
	progress.Cursor, progress.Walked = p.cursor, p.walked
	err := p.fill.store.tell(ctx, record.Event{Fill: p.fill.name, Pass: &record.PassEvent{ID: p.id, Progress: &progress, Ended: ended}})
	if err == nil {
		p.saved = time.Now()
	}
	return err
}

// flush loads the suspects again, and writes those that still differ.
func (p *pass) flush(ctx context.Context) error {
	if len(p.suspects) > 0 {
		version, err := p.fill.drawVersion(ctx)
		if err != nil {
			return err
		}
		// A commit can be published before it is visible, as while a synchronous standby is away. Its message has a lower version, so
		// an old row that is written now would stay. The consumers wait for that commit, and the pass waits for the consumers.
		if err := p.fill.barrier(ctx); err != nil {
			return err
		}
		if err := p.recount(ctx); err != nil {
			return err
		}
		deleted := p.progress.Deleted
		for ids := range slices.Chunk(slices.Sorted(maps.Keys(p.suspects)), maxKeys) {
			if err := p.pacer.do(ctx, func() (int, error) { return len(ids), p.repair(ctx, withVersion(ids, version)) }); err != nil {
				return err
			}
			for _, id := range ids {
				delete(p.suspects, id)
			}
		}
		if p.progress.Deleted > deleted { // the guard must not forget them at a restart
			p.saved = time.Time{}
		}
	}
	p.flushed = time.Now()
	return nil
}

// recount updates the size of the target. Otherwise the guard would count the documents that messages have deleted since the start of the
// pass, as after a truncate, among the deletes that the pass has yet to make.
func (p *pass) recount(ctx context.Context) error {
	if err := p.fill.refresh(ctx); err != nil {
		return err
	}
	count, err := p.fill.target.Reader.Count(ctx, p.fill.name)
	if err == nil {
		p.left = count
	}
	return err
}

// repair writes the documents that differ from the target. One that has also changed since the walk is loaded a third time, to tell a
// changed row from an unstable query.
func (p *pass) repair(ctx context.Context, docs []Document) error {
	var changed []Document // at most maxBytes of them keep their bodies
	size := 0
	err := p.fill.load(ctx, docs, func(loaded []Document, refused map[string]error) error {
		stored, err := p.fill.stored(ctx, idsOf(loaded))
		if err != nil {
			return err
		}
		var differing []Document
		for _, d := range loaded {
			switch want := stateOf(&d, refused); {
			case want == stored[d.ID]: // a message has brought it meanwhile
			case want == p.suspects[d.ID] || !want.exists || !stored[d.ID].exists || refused[d.ID] != nil:
				differing = append(differing, d)
			default:
				p.suspects[d.ID] = want
				if size += len(d.Body); size > maxBytes && len(changed) > 0 {
					d.Body = nil
				}
				changed = append(changed, d)
			}
		}
		return p.write(ctx, differing, refused, stored)
	})
	if err != nil {
		return err
	}
	return p.repairChanged(ctx, changed)
}

// repairChanged writes documents that the target has, unless they differ on every load and this pass leaves such documents alone.
func (p *pass) repairChanged(ctx context.Context, changed []Document) error {
	bodies, stored := make(map[string][]byte, len(changed)), make(map[string]state, len(changed))
	for i := range changed {
		d := &changed[i]
		bodies[d.ID], stored[d.ID], d.Body = d.Body, state{exists: true}, nil
	}
	return p.fill.load(ctx, changed, func(loaded []Document, refused map[string]error) error {
		loaded = slices.DeleteFunc(slices.Clone(loaded), func(d Document) bool {
			if want := stateOf(&d, refused); want == p.suspects[d.ID] || !want.exists || refused[d.ID] != nil {
				return false
			}
			if p.progress.Unstable++; p.progress.UnstableField == "" {
				p.progress.UnstableField = shortened(differingField(bodies[d.ID], d.Body), maxReason)
			}
			return !p.rewrite
		})
		return p.write(ctx, loaded, refused, stored)
	})
}

// write stores documents that differ. It holds back the deletes among them if the guard refuses those.
func (p *pass) write(ctx context.Context, docs []Document, refused map[string]error, stored map[string]state) error {
	isDelete := func(d Document) bool { return d.Body == nil && refused[d.ID] == nil }
	var deletes, inserts int64
	for _, d := range docs {
		if isDelete(d) {
			deletes++
		} else if !stored[d.ID].exists {
			inserts++
		}
	}
	if deletes > 0 && !p.mayDelete(deletes, inserts) {
		for _, d := range docs {
			if isDelete(d) && len(p.held) < maxSuspects {
				p.held[d.ID] = true
			}
		}
		docs, p.progress.Held, deletes = slices.DeleteFunc(docs, isDelete), p.progress.Held+deletes, 0
	}
	if err := p.fill.writeLoaded(ctx, docs, refused); err != nil {
		return err
	}
	for _, d := range docs {
		if d.Body != nil && refused[d.ID] == nil {
			p.progress.Written++
		}
	}
	p.progress.Deleted, p.guard.Deleted, p.left = p.progress.Deleted+deletes, p.guard.Deleted+deletes, p.left+inserts-deletes
	return nil
}

// mayDelete asks the guard. After the walk it is known how many documents would be left in the end, so an emptied table costs none.
func (p *pass) mayDelete(deletes, inserts int64) bool {
	if p.walked {
		return p.fill.store.ephemeral() || p.guard.Allows(max(deletes, p.left-p.progress.Checked), p.progress.Checked)
	}
	return p.fill.store.ephemeral() || p.guard.Allows(deletes, p.left+inserts-deletes)
}

// differingField returns the first field, by name, in which two documents differ; "" if a body is missing.
func differingField(a, b []byte) string {
	var before, after map[string]json.RawMessage
	if json.Unmarshal(a, &before) != nil || json.Unmarshal(b, &after) != nil {
		return ""
	}
	for _, name := range slices.Sorted(maps.Keys(after)) {
		if !bytes.Equal(before[name], after[name]) {
			return name
		}
	}
	return ""
}

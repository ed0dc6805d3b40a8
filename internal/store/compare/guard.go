package compare

import (
	"context"
	"math"
	"slices"
	"sync/atomic"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/source"
)

// deleteGuard holds what a pass knows for the delete guard. A count may scan the whole target, so a
// pass counts again only if the result can change the guard's decision.
type deleteGuard struct {
	record.DeleteGuard // includes deletes that are not reported yet

	documents      int64 // the target's last count, with the pass's own inserts and deletes since
	isCounted      bool  // documents is from the current batch of repairs
	hasWithheld    bool
	isProbed       bool // the current batch of repairs has called recountRows
	hasCountedRows bool

	shared *sharedDeletes
	seen   int64 // the part of shared.total that Deleted includes
}

// sharedDeletes adds up the deletes of the weekly verification and the pass beside it. Each could
// otherwise delete half of the documents before the record shows the other's deletes.
type sharedDeletes struct {
	turn  wait.Mutex // is held from the guard's decision until the deletes are in total
	total atomic.Int64
}

// takeTurn keeps the other pass from deleting, and learns of its deletes so far.
func (g *deleteGuard) takeTurn() (release func()) {
	g.shared.turn.Lock()

	if others := g.shared.total.Load() - g.seen; others > 0 {
		g.Deleted += others
		g.seen += others
		g.isCounted = false
	}
	return g.shared.turn.Unlock
}

// addDeletes counts deletes that the guard has allowed.
func (g *deleteGuard) addDeletes(n int64) {
	g.Deleted += n
	g.seen += n
	g.shared.total.Add(n)
}

// isGuarded reports whether the delete guard applies to the pass.
func (p *pass) isGuarded() bool { return !p.cfg.Leader.CachedState().Ephemeral && !p.policy().Approved }

// isLimited reports whether the pass carries out the approval of a certain number of deletes.
func (p *pass) isLimited() bool {
	return p.verification != nil && p.verification.request.MaxDeletes > 0
}

// exceedsApproval reports whether more deletes would go beyond those that an operator was shown.
func (p *pass) exceedsApproval(deletes int64) bool {
	return p.isLimited() && p.progress.Deleted+deletes > p.verification.request.MaxDeletes
}

// countNeededError interrupts a repair whose deletes the guard can judge only after a count.
type countNeededError struct{ count func(context.Context) error }

func (countNeededError) Error() string { return "the delete guard needs a count" }

// writeWithinDeleteLimit writes repaired documents to the target. If their deletes would
// exceed the delete guard, it skips the deletes: see block.
func (p *pass) writeWithinDeleteLimit(
	ctx context.Context, docs []target.Document, rejected map[string]error, stored map[string]documentState,
) error {
	isDelete := func(d *target.Document) bool { return d.Body == nil && rejected[d.ID] == nil }

	var deletes, inserts int64
	drops := map[string]bool{}
	for i := range docs {
		switch d := &docs[i]; {
		case isDelete(d) && p.isDrop(d.ID):
			drops[d.ID] = true
		case isDelete(d) && p.tenants.isWithheld(d):
		case isDelete(d):
			deletes++
		case !stored[d.ID].exists && rejected[d.ID] == nil:
			inserts++
		}
	}

	allowed := !p.exceedsApproval(deletes)
	isGuarded := deletes > 0 && p.isGuarded()
	if isGuarded {
		defer p.guard.takeTurn()()
		if count := p.neededCount(deletes, inserts); count != nil {
			return countNeededError{count}
		}
		allowed = p.passesDeleteGuard(deletes, inserts)
	}

	docs = slices.DeleteFunc(docs, func(d target.Document) bool {
		isBlocked := isDelete(&d) && !drops[d.ID] && (p.tenants.isWithheld(&d) || !allowed)
		if isBlocked {
			p.block(d)
		}
		return isBlocked
	})
	if !allowed {
		deletes = 0
	}

	written, err := p.writeRepairs(ctx, docs, rejected)
	if err != nil {
		return err
	}

	for _, d := range p.cfg.Writer.UnremovedCopies(docs, rejected) {
		if stored[d.ID].exists {
			p.oldCopies[d.ID] = d
		}
	}

	if isGuarded {
		p.guard.addDeletes(deletes)
	}
	p.progress.Written += written
	p.progress.Deleted += deletes
	p.progress.Dropped += int64(len(drops))
	p.guard.documents += inserts - deletes - int64(len(drops))
	return nil
}

// block takes a delete that a guard does not allow.
func (p *pass) block(d target.Document) {
	if _, isOldCopy := p.oldCopies[d.ID]; isOldCopy || p.isLimited() || p.causeOfDeletes() == source.CauseUnknown {
		p.withhold(&d)
	} else {
		p.maybeIntended[d.ID] = d
	}
}

// withhold counts a delete that awaits an operator's approval.
func (p *pass) withhold(d *target.Document) {
	p.progress.Held++
	p.guard.hasWithheld = p.guard.hasWithheld || !p.tenants.isWithheld(d)
	p.markCounted(d.ID)
}

// passesDeleteGuard reports whether the deletes stay within the delete guard.
func (p *pass) passesDeleteGuard(deletes, inserts int64) bool {
	return p.allowsDeletes(deletes, p.guard.documents+inserts, p.guard.documents-p.progress.Checked)
}

// allowsDeletes applies the delete guard to a target with so many documents, and so many orphans.
// Once the table scan is complete, the orphans count as well as this batch. If the table was
// emptied by mistake, even the first batch is therefore refused.
func (p *pass) allowsDeletes(deletes, documents, orphans int64) bool {
	switch {
	case !p.at.Walked:
	case p.cfg.Loader.Tenants() != nil:
		deletes = max(deletes, p.orphansOfTenants())
	case !p.guard.AllowsDeleting(max(deletes, orphans), p.progress.Checked):
		return false
	}
	return p.guard.AllowsDeleting(deletes, documents-deletes)
}

// neededCount returns the count that must precede the deletes, or nil.
func (p *pass) neededCount(deletes, inserts int64) func(context.Context) error {
	g := &p.guard
	allowed := p.passesDeleteGuard(deletes, inserts)
	allowedAtAnyCount := p.allowsDeletes(deletes, 0, g.Peak)
	staysWithheld := g.hasWithheld && !allowed

	switch {
	case allowed && p.at.Walked && p.cfg.Loader.Tenants() == nil && !g.isProbed && !g.hasCountedRows:
		return p.recountRows
	case !g.isCounted && !allowedAtAnyCount && !staysWithheld:
		return p.countTarget
	case p.at.Walked && p.replica.used && !allowed:
		return p.countDocumentsOnPrimary
	}
	return nil
}

// countTarget replaces an old count, which may include documents that messages have deleted since.
func (p *pass) countTarget(ctx context.Context) error {
	count, err := p.countDocumentsInTarget(ctx)
	if err == nil {
		p.guard.documents = count
		p.guard.isCounted = true
	}
	return err
}

// seemsHalved reports whether most of the sampled documents have no row. A table scan misses the
// rows that vanish behind its cursor, as when the table is swapped for an empty one.
func (s *scan) seemsHalved(ctx context.Context) (bool, error) {
	sampled := s.cfg.Sample.snapshot().IDs

	var orphans []string
	err := s.runRecheckQuery(ctx, func(ctx context.Context) (_ int, err error) {
		orphans, err = s.cfg.Loader.KeysWithoutRow(ctx, sampled)
		return len(sampled), err
	})
	return 2*len(orphans) > len(sampled), err
}

// recountRows corrects the result of the table scan if the table now has too few rows for the
// guard. It reads only keys, and only as many as satisfy the guard.
func (p *pass) recountRows(ctx context.Context) error {
	halved, err := p.seemsHalved(ctx)
	if err != nil || !halved {
		p.guard.isProbed = err == nil
		return err
	}

	var rows int64
	var cursor string
	for record.HoldDeletes.Withholds(p.guard.Peak, rows) {
		var keys []string
		err := p.runRecheckQuery(ctx, func(ctx context.Context) (_ int, err error) {
			keys, cursor, err = p.cfg.Loader.Keys(ctx, cursor, keyPageSize)
			return len(keys), err
		})
		if err != nil {
			return err
		}

		rows += int64(len(keys))
		if cursor == "" {
			p.progress.Checked = min(p.progress.Checked, rows)
			break
		}
	}

	p.guard.hasCountedRows = true
	return nil
}

// countDocumentsOnPrimary replaces a table scan's count that comes from the read replica. The
// replica may lack the latest inserts, whose documents the guard would take for orphans.
func (p *pass) countDocumentsOnPrimary(ctx context.Context) error {
	count, err := p.countOnPrimary(ctx, math.MaxInt64, func(d documentState) bool { return d.exists })
	if err == nil {
		p.progress.Checked = count
		p.replica.used = false
	}
	return err
}

package cascade

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// The binlog has the delete or update of a parent, but not what InnoDB then did to its descendants.
// This file repeats InnoDB's work: it applies each referential action to the child rows as they
// were at that moment, and recurses into their children. The rows come from the read view and the
// delta.

// parentChange is the delete or the key change of a parent, as one foreign key sees it.
type parentChange struct {
	effect

	old, now row    // the referenced columns; now is nil for a delete
	number   uint64 // of the logged change that has set it off
}

// changesOf returns what a change of a row sets off. now is nil for a delete. InnoDB cascades any
// change of a key's bytes, even one that the collation ignores.
func (t *table) changesOf(old, now row, number uint64) (changes []parentChange) {
	for _, l := range t.children {
		c := parentChange{effect: effect{l, now == nil}, number: number}
		if c.action() == restricts {
			continue
		}

		if l.fromSlots == nil {
			changes = append(changes, c)
			continue
		}

		c.old = old.pick(l.fromSlots)
		if now != nil {
			c.now = now.pick(l.fromSlots)
		}

		losesKey := now == nil || !slices.EqualFunc(c.old, c.now, source.Value.Equal)
		if losesKey && !c.old.has(source.Null) {
			changes = append(changes, c)
		}
	}

	return changes
}

// candidate is a version of a row that a cascade may have ended or made.
type candidate struct {
	table *table
	row   row
	next  row // what the cascade has made of it; nil for a delete, and if isResult

	isResult bool // it is the next of another candidate
	isNew    bool // the cascade has given the row this key
}

// oldRows is a view from before the changes that are traced.
type oldRows interface {
	// children returns the rows whose foreign key has one of some values. It charges them to b.
	children(ctx context.Context, l *link, values []row, b *budget) ([]row, error)
	weigher
}

var (
	errTooLarge     = errors.New("it has changed too many rows")
	errIncomparable = errors.New("the server has matched a foreign key in a way that its collation does not explain")
)

// budget bounds the rows that are held for the cascades of some transactions.
type budget struct{ rows, bytes int }

func (b *budget) charge(r row) error {
	b.rows--
	b.bytes -= r.size()
	if b.rows < 0 || b.bytes < 0 {
		return errTooLarge
	}
	return nil
}

// tracer collects the candidates of some changes.
//
// The changes must be replayed in order, because one may give a row the foreign key that the next
// one follows. But the server must be asked in batches. So a replay notes what it would have to
// ask, and is repeated with the answers until it has no more questions: about once for each level.
type tracer struct {
	delta *delta
	view  oldRows
	limit budget

	folder  *folder
	fetched map[*link]map[string]bool // the values whose children are in viewed
	viewed  *versions
}

// replay is one attempt at tracing.
type replay struct {
	*tracer

	candidates []candidate
	derived    *versions // what the cascades have made of their children
	unfetched  map[*link]map[string]row
	unfolded   map[*link]bool
	untraced   []effect // those that have met a link with a problem

	visited map[visit]bool // for the current logged change
	left    budget
}

// isComplete reports whether the replay has had no question for the server.
func (r *replay) isComplete() bool { return len(r.unfetched) == 0 && len(r.unfolded) == 0 }

type visit struct {
	effect

	old, now string
}

func trace(ctx context.Context, changes []parentChange, m *delta, view oldRows, limit budget) (*replay, error) {
	t := &tracer{
		delta:   m,
		view:    view,
		limit:   limit,
		folder:  newFolder(),
		fetched: map[*link]map[string]bool{},
		viewed:  newVersions(),
	}

	for {
		r, err := t.replay(changes, limit)
		if err != nil || r.isComplete() {
			return r, err
		}

		for l, values := range r.unfetched {
			if err := t.fetch(ctx, l, values); err != nil {
				return nil, err
			}
		}
		if err := t.folder.ask(ctx, view); err != nil {
			return nil, err
		}
	}
}

func (t *tracer) replay(changes []parentChange, limit budget) (*replay, error) {
	r := &replay{tracer: t, derived: newVersions(), unfetched: map[*link]map[string]row{}, unfolded: map[*link]bool{}, left: limit}

	for i, c := range changes {
		if i == 0 || c.number != changes[i-1].number {
			r.visited = map[visit]bool{}
		}
		if err := r.follow(c); err != nil {
			return nil, err
		}
	}

	return r, nil
}

// follow applies a change to the children of its parent, and so on to their descendants.
func (r *replay) follow(c parentChange) error {
	if c.problem != "" {
		r.untraced = slicesx.AppendNew(r.untraced, c.effect)
		return nil
	}

	v := visit{c.effect, c.old.encode(), c.now.encode()}
	if r.visited[v] {
		return nil
	}
	r.visited[v] = true

	for _, old := range r.childrenOf(c, v.old) {
		if err := r.left.charge(old); err != nil {
			return err
		}

		now := r.apply(c, old)
		for _, next := range c.child.changesOf(old, now, c.number) {
			if err := r.follow(next); err != nil {
				return err
			}
		}
	}

	return nil
}

// apply notes what a change does to one child, and returns the child's new row, or nil.
func (r *replay) apply(c parentChange, old row) (now row) {
	child := c.child
	if c.deletesChildren() {
		r.candidates = append(r.candidates, candidate{table: child, row: old})
		return nil
	}

	// InnoDB copies only the columns that have changed. The child may spell the others differently.
	now = slices.Clone(old)
	for i, slot := range c.childSlots {
		switch {
		case c.action() == setsNull:
			now[slot] = source.Value{Kind: source.Null}
		case !c.old[i].Equal(c.now[i]):
			now[slot] = c.now[i]
		}
	}

	r.derived.add(child, version{now, c.number})
	r.candidates = append(r.candidates,
		candidate{table: child, row: old, next: now},
		candidate{table: child, row: now, isResult: true, isNew: child.idOf(now) != child.idOf(old)})
	return now
}

// childrenOf returns the distinct rows that may have referred to a parent when it changed.
func (r *replay) childrenOf(c parentChange, encoded string) (children []row) {
	if !r.fetched[c.link][encoded] {
		if r.unfetched[c.link] == nil {
			r.unfetched[c.link] = map[string]row{}
		}
		r.unfetched[c.link][encoded] = c.old
		return nil
	}
	if r.unfolded[c.link] {
		return nil
	}

	sets := []*versions{r.viewed, r.derived}
	for _, s := range r.delta.segments {
		sets = append(sets, s.versions)
	}

	folded, _ := r.folder.fold(c.link, c.old) // fetch has asked for it
	since := r.delta.lastEmptied(parentID{c.link, encoded}, c.number)
	seen := map[string]bool{}

	for _, set := range sets {
		found, ok := set.children(c.link, folded, r.folder)
		if !ok {
			r.unfolded[c.link] = true
		}

		for _, v := range found {
			if v.born < since || !r.delta.isCurrentAt(c.child, v, c.number) {
				continue
			}

			if text := v.row.encode(); !seen[text] {
				seen[text] = true
				children = append(children, v.row)
			}
		}
	}

	return children
}

// fetch reads the children of some parents from the view.
func (t *tracer) fetch(ctx context.Context, l *link, byEncoding map[string]row) error {
	values := slices.Collect(maps.Values(byEncoding))
	found, err := t.view.children(ctx, l, values, &t.limit)
	if err != nil {
		return err
	}

	references := slicesx.Map(found, func(r row) row { return r.pick(l.childSlots) })
	folded, err := t.folder.foldAll(ctx, t.view, l, slices.Concat(values, references))
	if err != nil {
		return err
	}

	asked := slicesx.Set(folded[:len(values)])
	for i, r := range found {
		if !asked[folded[len(values)+i]] {
			return errIncomparable
		}
		t.viewed.add(l.child, version{row: r})
	}

	if t.fetched[l] == nil {
		t.fetched[l] = map[string]bool{}
	}
	for encoded := range byEncoding {
		t.fetched[l][encoded] = true
	}

	return nil
}

package e2e_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/source"
)

// span is a half-open range of WAL positions.
type span struct{ from, to uint64 }

func (s span) holds(lsn uint64) bool { return s.from <= lsn && lsn < s.to }

// tableLifetime covers a table from its creation, or the start of the run, until it is dropped.
type tableLifetime struct {
	created uint64 // no commit to the table precedes this position; 0 if it existed from the start
	dropped uint64 // all commits to the table precede this position; 0 if it still exists
	gaps    []span // the gaps that were recorded when it was dropped
}

// covered reports whether the table is known to have been captured in this lifetime. A table
// created during the run is captured from the end of a gap.
func (l *tableLifetime) covered() bool {
	return l.created == 0 || slices.ContainsFunc(l.gaps, func(g span) bool { return g.to > l.created })
}

// excuses reports whether a commit to the table may be missing from Kafka. A table that is dropped
// before it was ever captured need not have any message.
func (l *tableLifetime) excuses(lsn uint64) bool {
	return !l.covered() && l.dropped != 0 || slices.ContainsFunc(l.gaps, func(g span) bool { return g.holds(lsn) })
}

// gapExemptions says which changes may be missing from Kafka because a gap covers them.
type gapExemptions map[string][]tableLifetime // by topic

func (e gapExemptions) at(topic string, lsn uint64) bool {
	for _, l := range e[topic] {
		if l.dropped == 0 || lsn < l.dropped {
			return l.excuses(lsn)
		}
	}
	return false
}

// add starts writing to a table that was created or recreated.
func (l *load) add(k *loadTable, createdAt uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lives[k.name] = append(l.lives[k.name], tableLifetime{created: createdAt})
	l.active = append(l.active, k)
	if !slices.Contains(l.names, k.name) {
		l.names = append(l.names, k.name)
	}
}

// interrupt records that a table must have a gap that ends after the position at.
func (l *load) interrupt(name string, at uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lives[name] = []tableLifetime{{created: at}}
}

// remove stops writing to a table.
func (l *load) remove(k *loadTable) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.active = slices.DeleteFunc(l.active, func(o *loadTable) bool { return o == k })
}

func (l *load) table(name string) *loadTable {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.active[slices.IndexFunc(l.active, func(k *loadTable) bool { return k.name == name })]
}

// changeable lists the existing tables that may have gaps.
func (l *load) changeable() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	var names []string
	for _, k := range l.active {
		if l.lives[k.name] != nil {
			names = append(names, k.name)
		}
	}
	return names
}

// end records that a table was dropped, with the gaps that it had.
func (l *load) end(name string, gaps []span, ended uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.lives[name]) == 0 {
		l.lives[name] = []tableLifetime{{}}
	}
	last := &l.lives[name][len(l.lives[name])-1]
	last.gaps, last.dropped = gaps, ended
}

// present returns the current lifetime of a table.
func (l *load) present(name string) tableLifetime {
	l.mu.Lock()
	defer l.mu.Unlock()
	if all := l.lives[name]; len(all) > 0 {
		return all[len(all)-1]
	}
	return tableLifetime{}
}

// isGapOfAlteredTable reports whether a gap is for the DDL of schemaChanger.alterTables, which
// reuses a name, converts a key and attaches a partition, or for a new partition under
// backfill: off. Such a gap excuses no logged change.
func isGapOfAlteredTable(g api.Gap) bool {
	isOfDDL := g.Kind == source.GapMigration || g.Kind == source.GapColumns || g.Kind == source.GapPartition
	return isOfDDL && slices.Contains([]string{"public.bent", "public.numbers", "public.sales", "public.stock"}, g.Table)
}

// excuses assigns the recorded gaps to the existing tables, and returns the resulting exemptions. A
// gap of a table that the test has not altered is a violation.
func (p *writerPool) excuses(gaps []api.Gap) (gapExemptions, []string) {
	p.mu.Lock()
	defer p.mu.Unlock()

	gaps = slices.DeleteFunc(slices.Clone(gaps), isGapOfAlteredTable)

	var problems []string
	for _, g := range gaps {
		name := strings.TrimPrefix(g.Table, "public.")
		if p.lives[name] == nil {
			problems = append(problems, fmt.Sprintf("%s has a gap from %q to %q (%s), and nobody has touched it",
				g.Table, g.From, g.To, g.Cause))
		}
	}

	out := gapExemptions{}
	for _, name := range p.names {
		lives := slices.Clone(p.lives[name])
		if len(lives) == 0 {
			lives = []tableLifetime{{}}
		}
		if last := &lives[len(lives)-1]; last.dropped == 0 {
			var err error
			if last.gaps, err = spansOf(gaps, name); err != nil {
				problems = append(problems, err.Error())
			}
		}
		out[p.topic(name)] = lives
	}
	return out, problems
}

// spansOf returns the gaps of a table. A gap that has no end yet is an error.
func spansOf(gaps []api.Gap, name string) ([]span, error) {
	var spans []span
	for _, g := range gaps {
		if g.Table != "public."+name {
			continue
		}

		s := span{}
		var err error
		if g.From != "" {
			s.from, err = lsnOf(g.From)
		}
		if err == nil {
			s.to, err = lsnOf(g.To)
		}
		if err != nil {
			return nil, fmt.Errorf("the gap of %s from %q to %q: %w", g.Table, g.From, g.To, err)
		}
		spans = append(spans, s)
	}
	return spans, nil
}

// lsnOf returns the LSN of a Postgres position.
func lsnOf(position string) (uint64, error) {
	return parseLSN(position[strings.LastIndexByte(position, ':')+1:])
}

// gapsIfCovered returns a table's gaps, or a problem unless it is captured in its current lifetime.
func (s *sandbox) gapsIfCovered(ctx context.Context, l *load, name string) (gaps []span, problem string) {
	status, err := s.status(ctx)
	if err != nil {
		return nil, err.Error()
	}

	if !slices.Contains(status.Pipelines[0].Tables, "public."+name) {
		return nil, name + " is not covered"
	}
	now := l.present(name)
	if now.gaps, err = spansOf(status.Gaps, name); err != nil {
		return nil, err.Error()
	}

	if !now.covered() {
		return nil, fmt.Sprintf("%s, created by %s, has the gaps %v, want one that ends behind that",
			name, formatLSN(now.created), now.gaps)
	}
	return now.gaps, ""
}

// awaitCovered waits until every existing table of the load is captured.
func (s *sandbox) awaitCovered(t testing.TB, l *load) {
	t.Helper()
	for _, name := range l.changeable() {
		eventually(t, time.Minute, func() string {
			_, problem := s.gapsIfCovered(t.Context(), l, name)
			return problem
		})
	}
}

package faultloop

import (
	"github.com/kafkasync/kafkasync/internal/dev/sim"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

func mappingAsVictim(*faultLoop) []string { return []string{"mapping"} }

// widenValues gives the index a fraction, a text that is no date, or both.
func widenValues(l *faultLoop, _ string, f *fault) effect {
	values := map[string]string{"kg": sim.CutValue, "due": sim.RejectedValue}
	l.widened = [][]string{{"kg"}, {"due"}, {"kg", "due"}}[f.choice%3]
	l.stores["search"].reindexed = true

	for i, field := range l.widened {
		id := int64(3001 + i) // out of the random writer's reach
		l.DB.Commit(sim.Steps(sourcetest.Insert, id, id, field+values[field]))
	}
	return effect{end: func() {}}
}

// narrowField returns a field whose values the served index does not hold, or "".
func (l *faultLoop) narrowField() string {
	l.Target.Mu.Lock()
	defer l.Target.Mu.Unlock()

	for _, field := range l.widened {
		if !l.Target.Guesser.IsWidened(l.Target.Live, field) {
			return field
		}
	}
	return ""
}

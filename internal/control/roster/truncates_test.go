package roster

import (
	"slices"
	"testing"
	"time"
)

// A group that has left the topic never commits there again.
func TestRoster_RepeatsTruncatesOfVacantTopicOnceAndReportsNothing(t *testing.T) {
	withRoster(t, func(f *fixture) {
		f.moreTables = []table{{name: "dropped", dropped: true}}
		f.vacant = map[string]bool{"b": true}
		f.poll(time.Minute, groupOf("indexer", fromEarliest, true))

		f.poll(time.Hour, indexerGroup(false))
		f.expectRebuilds(0, "nothing")

		f.changeLeader()
		f.poll(time.Hour, indexerGroup(true))
		f.expectReport("")
		if !slices.Equal(f.rebuilt, []string{"dropped"}) {
			f.t.Errorf("got rebuilds of %q, want one of the dropped table", f.rebuilt)
		}
	})
}

package record

import "testing"

func TestReportsOutdated_NamesOnlyOlderReleases(t *testing.T) {
	older := Report{Definition: Definition{Hash: "1"}}
	live := Reports{{Definition: older.Definition, Paused: new(false)}, {Process: "could not set the store up"}}
	if before, after := live.Outdated(""), append(live, older).Outdated(""); before != nil || after == nil {
		t.Errorf("got %v and %v, want a fault only with the older process", before, after)
	}
}

package server

import "testing"

func TestSemiSync_WaitsForQueuedCommitGroup(t *testing.T) {
	before := SemiSyncCounters{Waiting: 1, Ended: 10}
	for now, want := range map[SemiSyncCounters]bool{
		{Waiting: 1, Ended: 10}: false,
		{Waiting: 1, Ended: 11}: false, // the group that was queued behind the first
		{Waiting: 1, Ended: 12}: true,
		{Waiting: 0, Ended: 11}: true,
	} {
		if got := now.AllFinishedSince(before); got != want {
			t.Errorf("%+v after %+v: got %v, want %v", now, before, got, want)
		}
	}
}

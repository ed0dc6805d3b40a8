package mysql

import "testing"

func TestSemiSync_WaitsForQueuedCommitGroup(t *testing.T) {
	before := semiSyncCounters{waiting: 1, ended: 10}
	for now, want := range map[semiSyncCounters]bool{
		{waiting: 1, ended: 10}: false,
		{waiting: 1, ended: 11}: false, // the group that was queued behind the first
		{waiting: 1, ended: 12}: true,
		{waiting: 0, ended: 11}: true,
	} {
		if got := now.allFinishedSince(before); got != want {
			t.Errorf("%+v after %+v: got %v, want %v", now, before, got, want)
		}
	}
}

package server

import (
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/source/mysql/binlog"
)

func atSecond(n int) time.Time { return time.Unix(1_000_000+int64(n), 0) }

func wantLag(t *testing.T, m *LagMeter, second, want int) {
	t.Helper()
	if got := m.Lag(atSecond(second)); got != time.Duration(want)*time.Second {
		t.Errorf("second %d: got a lag of %s, want %d s", second, got, want)
	}
}

func TestLagMeter_CountsTransactionsThatKeepArrivingLate(t *testing.T) {
	const own, primary, other = 1, 2, 3
	var m LagMeter
	m.ObservePoll(Role{Applies: true, progress: applierProgress{serverID: own}}, false, atSecond(0))

	for _, step := range []struct{ second, origin, transit, want int }{
		{1, primary, 0, 0},
		{2, primary, 3600, 0}, // a long statement
		{3, primary, 0, 0},
		{4, own, 90, 0},
		{5, own, 90, 0},
		{6, primary, 70, 0},
		{7, primary, 71, 70},
		{8, other, 0, 70},
		{66, other, 0, 70},
		{67, other, 0, 0}, // the primary is idle
		{68, primary, 70, 70},
		{69, primary, 0, 0},
	} {
		m.ObserveTransaction(uint32(step.origin), atSecond(step.second-step.transit), atSecond(step.second))
		wantLag(t, &m, step.second, step.want)
	}
}

func TestLagMeter_IgnoresOldTransactionsThatPrimaryReplays(t *testing.T) {
	var m LagMeter
	m.ObservePoll(Role{}, false, atSecond(0))

	for range 2 {
		m.ObserveTransaction(2, atSecond(-3600), atSecond(1))
	}
	wantLag(t, &m, 1, 0)
}

func TestLagMeter_FollowsPolls(t *testing.T) {
	reports := func(seconds time.Duration) Role {
		return Role{Applies: true, progress: applierProgress{reported: seconds * time.Second}}
	}
	hidden := func(activity string) Role {
		return Role{Applies: true, progress: applierProgress{activity: activity, heartbeatPeriod: 30 * time.Second}}
	}
	member := func(committed, queued uint64) Role {
		return Role{
			Galera:   GaleraMember{On: true, Mark: binlog.GaleraMark{Seqno: committed}},
			progress: applierProgress{queued: queued},
		}
	}

	type poll struct {
		second  int
		role    Role
		stopped bool
		want    int
	}

	for name, polls := range map[string][]poll{
		"a replica that stops": {
			{0, reports(5), false, 5},
			{10, Role{}, true, 15},
			{20, Role{}, true, 25},
			{21, reports(0), false, 0},
		},
		"a stuck replica": {
			{0, hidden("a"), false, 0},
			{30, hidden("b"), false, 0},
			{90, hidden("b"), false, 0},
			{95, hidden("b"), false, 65},
		},
		"a busy member": {{0, member(0, 3), false, 0}, {1, member(50, 2), false, 1}, {2, member(99, 4), false, 1}},
		"a desynced member": {
			{0, member(10, 0), false, 0},
			{1, member(10, 5), false, 1},
			{70, member(10, 400), false, 70},
			{71, member(200, 220), false, 70},
			{72, member(430, 0), false, 0},
		},
	} {
		t.Run(name, func(t *testing.T) {
			var m LagMeter
			for _, p := range polls {
				m.ObservePoll(p.role, p.stopped, atSecond(p.second))
				wantLag(t, &m, p.second, p.want)
			}
		})
	}
}

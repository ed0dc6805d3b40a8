package postgres

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pglogrepl"

	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// syncModel is a server on which transactions begin, commit, and end once a standby has the commit.
type syncModel struct {
	gate    confirmGate
	now     time.Time
	wal     pglogrepl.LSN
	nextXID int64
	running []modelTransaction
}

type modelTransaction struct {
	xid    int64
	commit pglogrepl.LSN // 0 until it waits for a standby
}

func newSyncModel() *syncModel { return &syncModel{now: time.Unix(1, 0), wal: 1, nextXID: 10} }

func (m *syncModel) begin() {
	m.running = append(m.running, modelTransaction{xid: m.nextXID})
	m.nextXID++
}

// step begins a transaction, commits one or ends one.
func (m *syncModel) step(random *rand.Rand) {
	switch i := random.IntN(len(m.running) + 1); {
	case i == len(m.running):
		m.begin()
	case m.running[i].commit == 0:
		m.wal++
		m.running[i].commit = m.wal
	default:
		m.running = slices.Delete(m.running, i, i+1)
	}
}

// poll lets a second pass and polls as the monitor does. The standbys answer if no commit waits.
func (m *syncModel) poll(standbys string) {
	m.now = m.now.Add(time.Second)
	xmin := m.nextXID
	if len(m.running) > 0 {
		xmin = m.running[0].xid
	}

	m.gate.observe(server.SyncState{Checkpoint: m.wal, Standbys: standbys, Xmin: xmin, NextXID: m.nextXID, At: m.now})
	if m.gate.shouldAskStandbys() {
		m.gate.observeStandbys(!m.waitsUpTo(m.wal), m.now)
	}
}

func (m *syncModel) waitsUpTo(lsn pglogrepl.LSN) bool {
	return slices.ContainsFunc(m.running, func(tx modelTransaction) bool { return tx.commit != 0 && tx.commit <= lsn })
}

func (m *syncModel) flush() pglogrepl.LSN {
	_, flush := m.gate.positions(m.wal)
	return flush
}

func TestConfirmGate_NeverPassesWaitingCommit(t *testing.T) {
	for seed := range uint64(200) {
		random := rand.New(rand.NewPCG(seed, 0))
		m := newSyncModel()
		m.poll("") // the setting can change after any poll

		for range 200 {
			m.step(random)
			if random.IntN(4) == 0 {
				m.gate.stopPolling(false)
			} else {
				m.poll([]string{"*", "FIRST 1 (b)"}[random.IntN(2)])
			}

			if m.waitsUpTo(m.flush()) {
				t.Fatalf("seed %d: got the flush position %s, want none that releases one of %v", seed, m.flush(), m.running)
			}
		}

		m.gate.close(m.now)
		if m.waitsUpTo(m.flush()) {
			t.Fatalf("seed %d: got the last flush position %s, want none that releases one of %v", seed, m.flush(), m.running)
		}
	}
}

func TestConfirmGate_AdvancesOnBusyServer(t *testing.T) {
	m := newSyncModel()
	for range 10 { // there is always a transaction, but none lasts
		previous := m.wal
		m.running = nil
		m.begin()
		m.wal++
		m.poll("b")

		if previous > 1 && m.flush() != previous {
			t.Fatalf("got the flush position %s, want that of the previous poll, %s", m.flush(), previous)
		}
	}
}

func TestConfirmGate_AdvancesBesideLongTransaction(t *testing.T) {
	m := newSyncModel()
	m.begin()

	for range 60 {
		m.wal++
		m.poll("b")
		if behind := m.wal - m.flush(); behind > 6 {
			t.Fatalf("got a slot that is %d seconds behind, want at most 6", behind)
		}
	}
}

// The server logs a line for each flush position under the wildcard.
func TestConfirmGate_FlushesOnceAMinuteUnderWildcard(t *testing.T) {
	m := newSyncModel()
	flushes := map[pglogrepl.LSN]bool{}
	for i := range 600 {
		m.wal++
		m.poll("*")
		if i%2 == 0 { // a failing monitor makes no difference
			m.gate.stopPolling(false)
		}
		flushes[m.flush()] = true
	}

	if len(flushes) != 10 {
		t.Errorf("got %d flush positions in ten minutes, want 10", len(flushes))
	}
}

func TestConfirmGate_ReleasesLastPosition(t *testing.T) {
	shutdown := func(m *syncModel) { m.gate.stopPolling(true) }
	closing := func(m *syncModel) { m.gate.close(m.now) }

	// The polls see the positions 2 and 3, and the checkpoint then moves to 4.
	for _, c := range []struct {
		name, standbys string
		end            func(*syncModel)
		want           pglogrepl.LSN
	}{
		{"shutdown", "", shutdown, 4},
		{"shutdown with a standby", "b", shutdown, 4},
		{"shutdown under the wildcard", "*", shutdown, 3},
		{"no shutdown after all", "b", func(m *syncModel) {
			shutdown(m)
			m.gate.stopPolling(false)
		}, 3},
		{"close", "", closing, 4},
		{"close with a standby", "b", closing, 3},
		{"close under the wildcard", "*", closing, 3},
		{"close without the monitor", "", func(m *syncModel) {
			m.gate.stopPolling(false)
			closing(m)
		}, 3},
		{"close long after the last poll", "", func(m *syncModel) { m.gate.close(m.now.Add(time.Minute)) }, 3},
	} {
		m := newSyncModel()
		for m.wal = 2; m.wal < 4; m.wal++ {
			m.poll(c.standbys)
		}

		c.end(m)
		if m.flush() != c.want {
			t.Errorf("%s: got the flush position %s, want %s", c.name, m.flush(), c.want)
		}
	}
}

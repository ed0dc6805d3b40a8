package postgres

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/jackc/pglogrepl"
)

// A model of a server on which transactions begin, commit, and end once a standby has the commit.
func TestConfirmGate_NeverPassesWaitingCommit(t *testing.T) {
	type transaction struct {
		xid    int64
		commit pglogrepl.LSN
	}
	for seed := range uint64(200) {
		random, wal, next := rand.New(rand.NewPCG(seed, 0)), pglogrepl.LSN(1), int64(10)
		var running []transaction
		g := &confirmGate{confirmed: func() pglogrepl.LSN { return wal }}
		poll := func() pglogrepl.LSN {
			xmin := next
			if len(running) > 0 {
				xmin = running[0].xid
			}
			g.polled = wal
			g.observe([]string{"*", "FIRST 1 (b)"}[random.IntN(2)], xmin, next)
			_, flush := g.positions()
			return flush
		}
		for range 200 {
			switch i := random.IntN(len(running) + 1); {
			case i == len(running):
				running, next = append(running, transaction{xid: next}), next+1
			case running[i].commit == 0:
				wal++
				running[i].commit = wal
			default:
				running = slices.Delete(running, i, i+1)
			}
			if flush := poll(); slices.ContainsFunc(running, func(tx transaction) bool { return tx.commit != 0 && tx.commit <= flush }) {
				t.Fatalf("seed %d: got the flush position %s, which releases one of %v", seed, flush, running)
			}
		}
		busy := wal
		for range 2 { // there is always a transaction, but none lasts
			running, next, wal = []transaction{{xid: next}}, next+1, wal+1
			poll()
		}
		if flush := poll(); flush < busy {
			t.Fatalf("seed %d: got the flush position %s on a busy server, want at least %s", seed, flush, busy)
		}
	}
}

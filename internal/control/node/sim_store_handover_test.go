package node_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// link is the path from one host to a server. The zero value is a perfect one.
type link struct {
	mu    sync.Mutex
	fault linkFault
}

// linkFault returns how long a round trip takes, and its error.
type linkFault func() (time.Duration, error)

var errNoAnswer = &kafkasync.Fault{Class: kafkasync.Wait, What: "the server does not respond", Unreachable: true}

func silent() (time.Duration, error)  { return 15 * time.Second, errNoAnswer }
func refused() (time.Duration, error) { return 0, errors.New("connection refused") }
func slow() (time.Duration, error)    { return 4 * time.Second, nil }

// lossy loses 20% of the packets of five round trips. TCP resends each with a doubling timeout.
func lossy(seed uint64) linkFault {
	random := rand.New(rand.NewPCG(seed, 0))
	return func() (took time.Duration, _ error) {
		for range 5 {
			for timeout := 200 * time.Millisecond; random.Float64() > 0.8*0.8; timeout *= 2 {
				took += timeout
			}
		}
		return min(took, 15*time.Second), nil
	}
}

func (l *link) set(fault linkFault) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.fault = fault
}

func (l *link) roundTrip(ctx context.Context) (err error) {
	var took time.Duration
	l.mu.Lock()
	if l.fault != nil {
		took, err = l.fault()
	}
	l.mu.Unlock()

	if took > 0 && !wait.For(ctx, took) {
		return fmt.Errorf("%w: %w", errNoAnswer, context.Cause(ctx))
	}
	return err
}

type linkedLoader struct {
	*simDatabase

	link *link
}

func (l linkedLoader) NewDocumentReader(q source.Query) source.Documents {
	return linkedDocuments{l.simDatabase.NewDocumentReader(q), l.link}
}

type linkedDocuments struct {
	source.Documents

	link *link
}

func (d linkedDocuments) Load(ctx context.Context, keys []string, each func(int, []source.Field, error) error) error {
	if err := d.link.roundTrip(ctx); err != nil {
		return err
	}
	return d.Documents.Load(ctx, keys, each)
}

func (d linkedDocuments) Keys(ctx context.Context, after string, limit int) ([]string, string, error) {
	if err := d.link.roundTrip(ctx); err != nil {
		return nil, "", err
	}
	return d.Documents.Keys(ctx, after, limit)
}

type linkedWriter struct {
	target.Writer

	link *link
}

func (w linkedWriter) Write(ctx context.Context, generation string, docs []target.Document) (map[string]error, error) {
	if err := w.link.roundTrip(ctx); err != nil {
		return nil, err
	}
	return w.Writer.Write(ctx, generation, docs)
}

func (w linkedWriter) TryWrite(ctx context.Context, doc target.Document) error {
	if err := w.link.roundTrip(ctx); err != nil {
		return err
	}
	return w.Writer.TryWrite(ctx, doc)
}

func simulateTwoProcesses(t *testing.T, scenario func(s *simStoreCluster)) {
	t.Helper()
	simulateStore(t, storeSetup{kind: cache}, func(s *simStoreCluster) {
		s.startProcess(allItems)
		sleep(15 * time.Second)
		scenario(s)
	})
}

// keepEditing updates rows of every partition, every five seconds.
func (s *simStoreCluster) keepEditing(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); sleep(5 * time.Second) {
		s.db.Commit(steps(sourcetest.Update, 1, 20, time.Now().String()))
	}
}

func (s *simStoreCluster) storeHandovers() int {
	return strings.Count(s.log.String(), "this process hands its work")
}

func warnsOfHandover(one api.Store) bool {
	return slices.ContainsFunc(one.Warnings, func(w kafkasync.Fault) bool {
		return strings.HasPrefix(w.What, "process ") && strings.Contains(w.What, "has handed its work")
	})
}

func TestStoreHandover_PeerTakesOverFromProcessThatLosesServer(t *testing.T) {
	tier.Set(t, tier.Simulation)
	for name, cut := range map[string]func(p *storeProcess){
		"silent database": func(p *storeProcess) { p.toDatabase.set(silent) },
		"silent target":   func(p *storeProcess) { p.toTarget.set(silent) },
		"refusing target": func(p *storeProcess) { p.toTarget.set(refused) },
	} {
		t.Run(name, func(t *testing.T) {
			simulateTwoProcesses(t, func(s *simStoreCluster) {
				for i, p := range s.processes { // one of them is in charge of the store
					cut(p)
					s.db.Commit(steps(sourcetest.Update, 1, 20, fmt.Sprint("cut ", i)))
					s.awaitDocuments(15*time.Second, allItems)
					s.awaitStore(2*time.Second, "a store that follows, and a warning", func(one api.Store) bool {
						return one.State == api.StoreFollowing && warnsOfHandover(one)
					})

					s.keepEditing(30 * time.Second)
					s.awaitDocuments(0, allItems)

					p.toDatabase.set(nil)
					p.toTarget.set(nil)
					s.await(25*time.Second, "a healthy cluster", healthy)
					sleep(5 * time.Second)
				}

				if got := s.storeHandovers(); got != 2 {
					s.t.Errorf("got %d handovers, want 2", got)
				}
			})
		})
	}
}

func TestStoreHandover_EndsIfNoPeerIsLeft(t *testing.T) {
	simulateTwoProcesses(t, func(s *simStoreCluster) {
		s.processes[0].toDatabase.set(silent)
		s.keepEditing(15 * time.Second)

		s.processes[0].toDatabase.set(slow) // too slow for a probe, but not for a load
		s.keepEditing(30 * time.Second)
		s.awaitStore(0, "a handover", warnsOfHandover)

		s.killProcess()
		s.changeRows(30)
		s.awaitDocuments(time.Minute, allItems)
	})
}

func TestStoreHandover_NoLoopIfAllProcessesFareAlike(t *testing.T) {
	tier.Set(t, tier.Simulation)
	for _, c := range []struct {
		name string
		a, b linkFault
		most int
	}{
		{"outage", silent, silent, 0},
		{"refusals", refused, refused, 0},
		{"slow server", slow, slow, 0},
		{"packet loss", lossy(1), lossy(2), 4},
	} {
		t.Run(c.name, func(t *testing.T) {
			simulateTwoProcesses(t, func(s *simStoreCluster) {
				s.processes[0].toDatabase.set(c.a)
				s.processes[1].toDatabase.set(c.b)
				s.keepEditing(3 * time.Minute)

				s.processes[0].toDatabase.set(nil)
				s.processes[1].toDatabase.set(nil)
				s.awaitDocuments(30*time.Second, allItems)
				if got := s.storeHandovers(); got > c.most {
					s.t.Errorf("got %d handovers, want at most %d", got, c.most)
				}
			})
		})
	}
}

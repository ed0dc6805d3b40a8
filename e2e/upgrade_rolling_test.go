package e2e_test

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// rollingUpgrade is a cluster with stores that runs the last release. A steady stream of ticks shows
// whether instant and delay messages flow.
type rollingUpgrade struct {
	*storeCluster

	program   string // today's
	ticks     string // their topic
	lastTick  atomic.Int64
	stopTicks func()
	events    []event
}

func startLastRelease(t *testing.T) *rollingUpgrade {
	u := &rollingUpgrade{storeCluster: newStoreCluster(t, newPostgresDB(t)), ticks: devtest.Topic(t)}
	u.db.exec("CREATE TABLE ticks (id BIGINT PRIMARY KEY); INSERT INTO ticks VALUES (0)")
	u.rules += fmt.Sprintf("\n- {match: public.ticks, topic: %s, delay: 2s}", u.ticks)

	u.program = u.sandboxes["a"].binary
	for _, s := range u.sandboxes {
		s.binary = release(t, lastRelease)
	}
	u.startAll()
	u.awaitNoGaps()

	ctx, cancel := context.WithCancel(t.Context())
	var ticking sync.WaitGroup
	ticking.Go(func() { noError(t, u.tick(ctx)) })
	u.stopTicks = func() {
		cancel()
		ticking.Wait()
	}
	t.Cleanup(u.stopTicks)

	u.awaitMessages()
	return u
}

func (u *rollingUpgrade) tick(ctx context.Context) error {
	uncanceled := context.WithoutCancel(ctx)
	conn, err := pgx.Connect(uncanceled, u.db.url)
	if err != nil {
		return err
	}
	defer func() { noError(u.t, conn.Close(uncanceled)) }()

	for range wait.Ticks(ctx, 20*time.Millisecond) {
		if _, err := conn.Exec(uncanceled, "INSERT INTO ticks VALUES ($1)", u.lastTick.Load()+1); err != nil {
			return err
		}
		u.lastTick.Add(1)
	}
	return nil
}

func (u *rollingUpgrade) awaitNoGaps() {
	eventually(u.t, time.Minute, func() string {
		if status, err := u.anyNode().fullStatus(u.t.Context()); err != nil || len(status.Gaps) > 0 {
			return fmt.Sprintf("got the gaps %+v and %v, want none", status.Gaps, err)
		}
		return ""
	})
}

func (u *rollingUpgrade) read(topic string, use func(message)) {
	brokers := devtest.Kafka(u.t).Brokers()
	readTo(u.t, brokers, endOffsets(u.t, brokers, topic), func(r *kgo.Record) { use(parseRecord(u.t, r)) })
}

// awaitMessages waits until every tick so far has its instant message and its delay message.
func (u *rollingUpgrade) awaitMessages() {
	u.t.Helper()
	u.change(100)
	last := u.lastTick.Load()

	eventually(u.t, 2*time.Minute, func() string {
		instant, delayed := map[string]bool{}, map[string]bool{}
		u.read(u.ticks, func(m message) {
			if m.Delayed == 0 {
				instant[string(m.Key)] = true
			} else {
				delayed[string(m.Key)] = true
			}
		})

		for id := int64(1); id <= last; id++ {
			if key := strconv.FormatInt(id, 10); !instant[key] || !delayed[key] {
				return fmt.Sprintf("tick %d: got an instant message: %t, a delay message: %t; want both", id, instant[key], delayed[key])
			}
		}
		return ""
	})
}

// sweeps returns how many messages have ended a resend of a table.
func (u *rollingUpgrade) sweeps() (count int) {
	for _, topic := range []string{u.ticks, u.topic} {
		u.read(topic, func(m message) {
			if m.Sweep != 0 && m.Delayed == 0 {
				count++
			}
		})
	}
	return count
}

// upgradeNode takes one step of the manual's rolling restart.
func (u *rollingUpgrade) upgradeNode(id string) {
	u.t.Helper()
	u.events = append(u.events, event{"upgrade of a node", id, time.Now()})
	u.terminate(u.t, id)
	u.sandboxes[id].binary = u.program
	u.start(u.t, id)

	eventually(u.t, time.Minute, func() string {
		if code, body, err := u.sandboxes[id].get(u.t.Context(), "/readyz"); code != http.StatusOK {
			return fmt.Sprintf("node %s: got %d %s (%v), want it to be ready", id, code, body, err)
		}
		return ""
	})
}

// leaderFirst returns the IDs of the nodes.
func (u *rollingUpgrade) leaderFirst() []string {
	leader := u.leader(u.t)
	others := slices.DeleteFunc(slices.Clone(nodeIDs), func(id string) bool { return id == leader })
	return append([]string{leader}, others...)
}

func (u *rollingUpgrade) awaitStatus(id string, parts ...string) {
	u.t.Helper()
	eventually(u.t, time.Minute, func() string {
		out, errs, _ := u.sandboxes[id].command(u.t, "status")
		return missingText("the status of node "+id, oneLine(out+errs), parts...)
	})
}

// logPauses logs how long messages have paused after each step, and how late the latest delay
// message was.
func (u *rollingUpgrade) logPauses() {
	logOutages(u.t, devtest.Kafka(u.t).Brokers(), u.ticks, u.events)

	sent := map[string]time.Time{}
	var latest time.Duration
	u.read(u.ticks, func(m message) {
		if m.Delayed == 0 {
			sent[string(m.Key)] = m.appended
		} else {
			latest = max(latest, m.appended.Sub(sent[string(m.Key)])-m.Delayed)
		}
	})
	u.t.Logf("the latest delay message was %s late", latest)
}

func TestUpgrade_RollingRestartLosesAndResendsNothing(t *testing.T) {
	tier.Set(t, tier.Soak)
	u := startLastRelease(t)
	fills, sweeps := u.fills(), u.sweeps()

	// The old leader serves to the end of the first step, and is the second node to go.
	order := u.leaderFirst()
	for _, id := range []string{order[1], order[0], order[2]} {
		u.upgradeNode(id)
		u.change(100)
	}
	for i, old := range u.storeProcs {
		old.kill(t)
		u.startStoreProc(i)
	}

	u.awaitHealthy(t)
	u.stopTicks()
	u.awaitMessages()
	u.awaitEqual("the upgrade")
	u.awaitNoGaps()

	if got := u.sweeps(); got != sweeps {
		t.Errorf("got %d sweeps, want the %d from before the upgrade", got, sweeps)
	}
	if got := u.fills(); !slices.Equal(got, fills) {
		t.Errorf("got the fills %v, want those from before the upgrade: %v", got, fills)
	}
	u.logPauses()
}

func TestUpgrade_HalfUpgradedClusterKeepsPublishing(t *testing.T) {
	tier.Set(t, tier.Soak)
	u := startLastRelease(t)
	order := u.leaderFirst()
	first, second, last := order[0], order[1], order[2]

	u.upgradeNode(first)
	u.awaitStatus(first, "partly upgraded", "no redundancy", "upgrade node", "and any other older node")
	u.awaitMessages()
	u.awaitMessages()

	u.upgradeNode(second)
	u.awaitStatus(second, "Node "+last+" runs an older release", "upgrade that node", "upgrade that store process")
	u.awaitMessages()
	u.awaitMessages()

	u.logPauses()
}

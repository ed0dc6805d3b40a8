package consumers

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/dev/sim"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// The notifier is a reader with a consumer.OnChange for each table. A plan has at most one.

type notifierSpec struct {
	fromEarliest bool
	wantsDelayed bool
	callTime     time.Duration
}

type trackedName struct{ Name string }

// makeNotifier replaces the Syncs of a reader.
func (r *reader) makeNotifier(cfg *consumer.Config, handlers consumer.Tables) {
	r.world.catalog.journal.noteStart()

	cfg.Start = consumer.Latest()
	if r.notifier.fromEarliest {
		cfg.Start = consumer.Earliest()
	}

	for name := range handlers {
		handlers[name] = r.onChangeOf(name)
	}
}

func (r *reader) onChangeOf(name string) consumer.Handler {
	table := firstNameOf(name)
	journal := &r.world.catalog.journal

	return consumer.OnChange[int64, trackedName]{
		Table:   name,
		Delayed: r.notifier.wantsDelayed,
		Change: func(ctx context.Context, c consumer.Change[int64, trackedName]) error {
			if r.poisons.has(table, c.RowID) {
				return errPoison
			}

			got := &transition{row: rowKey{table, c.RowID}, from: c.Old.Name, to: c.New.Name}
			if err := journal.noteArrival(c.ID, name, got); err != nil {
				r.world.fail(truthful, "%v", err)
			}

			wait.For(ctx, r.notifier.callTime)
			return nil
		},
		Gap: func(_ context.Context, g consumer.Gap) error {
			r.world.note("%s is told of %+v", r.name, g)
			journal.noteGap(table)
			return nil
		},
	}
}

// changeIDOfLetter returns the header dead-change of the reader's letter for a message.
func (r *reader) changeIDOfLetter(m *kafkasync.Message) string {
	if r.notifier == nil || m.Changes == nil {
		return ""
	}
	return m.ChangeID()
}

const (
	flip eventKind = "flip"
	skip eventKind = "skip"
)

// notifierEventKinds are apart from eventKinds, where they would change what every seed draws.
func notifierEventKinds() []kindOfEvent {
	return []kindOfEvent{{kind: flip, strike: (*world).flip}, {kind: skip, strike: (*world).skip}}
}

// flip repeats a row's transitions in one transaction, which may span the source's batches. The row
// is one that a poison may hit.
func (w *world) flip(e event) bool {
	table, inUse := w.tableOf(e)
	ids := w.idsOf(table)
	if !inUse || len(ids) == 0 {
		return false
	}

	changes := 4
	if e.choice%8 == 7 {
		changes = 110
	}

	var tx sourcetest.Tx
	for i := range changes {
		name := fmt.Sprint([]string{"open ", "paid "}[i%2], w.catalog.changes)
		tx = append(tx, step(sourcetest.Update, table, ids[e.choice%3%uint64(len(ids))], name))
	}

	w.catalog.commit(table, tx, true)
	return true
}

// skip is 'kafkasync consumer skip' in each partition where the notifier lags.
func (w *world) skip(e event) (hasSkipped bool) {
	r := w.readers[e.reader]
	if r.isRunning() {
		r.stop(false)
		defer r.start()
	}

	g := w.Kafka.Topics.Group(r.name)
	for _, topic := range r.topics {
		for _, p := range w.Kafka.Lag(r.name, topic) {
			if p.Done >= p.Begin && p.Done < p.End {
				report := g.CommittedMetadata(topic, p.Partition)
				g.SetCommitted(rdkafka.Position{Topic: topic, Partition: p.Partition, Offset: p.Done + 1, Metadata: report})
				hasSkipped = true
			}
		}
	}
	return hasSkipped
}

// drawPlanWithNotifier adds a notifier to a seed's plan. It takes over most events of the other
// readers, and gets some of its own.
func drawPlanWithNotifier(seed uint64) plan {
	d := dice{rand.New(rand.NewPCG(seed, 1))}

	p := drawPlan(seed)
	for p.compacted { // track is refused there
		p = drawPlan(d.Uint64())
	}
	p.tracked = true

	spec := &notifierSpec{fromEarliest: d.oneIn(3), wantsDelayed: d.oneIn(3), callTime: oneOf(d, 0, 0, 100*time.Millisecond)}
	notifier := len(p.readers)
	p.readers = append(p.readers, readerSpec{kind: library, deadLetters: !d.oneIn(3), notifier: spec})

	if !d.oneIn(4) {
		for i := range p.events {
			p.events[i].reader = notifier
		}
	}

	for range oneOf(d, 1, 1, 2) {
		near := oneOf(d, p.events...)
		near.reader = notifier
		p.events = append(p.events, d.drawNotifierBurst(near)...)
	}

	slices.SortStableFunc(p.events, func(a, b event) int { return cmp.Compare(a.at, b.at) })
	return p
}

// drawNotifierBurst draws events about one row, from the time of another event on.
func (d dice) drawNotifierBurst(e event) (events []event) {
	row := d.Uint64N(3)
	add := func(kind eventKind, after time.Duration) {
		e.kind = kind
		e.at += after
		e.lasts = oneOf(d, d.upTo(10*time.Second), d.upTo(4*time.Minute))
		e.choice = 3*d.Uint64N(300) + row
		events = append(events, e)
	}

	if !d.oneIn(3) {
		add(poison, d.upTo(5*time.Second))
	}

	for range 1 + d.IntN(3) {
		add(flip, d.upTo(oneOf(d, 5*time.Second, 2*time.Minute)))

		// So soon, neither the checkpoint nor the offset is saved, and the changes come again.
		if !d.oneIn(3) {
			add(oneOf(d, killLeader, killLeader, crash, crash, pause, skip), oneOf(d, 20*time.Millisecond, 100*time.Millisecond))
		}
	}
	return events
}

func playSeedWithNotifier(t *testing.T, seed uint64) outcome {
	t.Helper()
	return playDrawn(t, seed, drawPlanWithNotifier(seed), "TestOnChange_PassesJudgeWithFreshSeeds")
}

func TestOnChange_PassesJudgeWithFreshSeeds(t *testing.T) {
	tier.Set(t, tier.Simulation)
	for _, seed := range sim.FreshSeeds(t, 20) {
		t.Run(fmt.Sprint("seed_", seed), func(t *testing.T) { playSeedWithNotifier(t, seed) })
	}
}

func notifierWith(deadLetters bool) []readerSpec {
	return []readerSpec{{kind: library, deadLetters: deadLetters, notifier: &notifierSpec{}}}
}

func TestOnChange_GetsEqualChangesOnceDespiteReplay(t *testing.T) {
	mustPass(t, setup{tracked: true, delayed: true}, notifierWith(false),
		event{kind: flip, choice: 7},
		event{kind: killLeader, at: 20 * time.Millisecond, lasts: 10 * second})
}

func TestOnChange_KeepsOrderThroughLettersAndCrash(t *testing.T) {
	mustPass(t, setup{tracked: true}, notifierWith(true),
		event{kind: poison, lasts: 30 * second},
		event{kind: crash, at: 20 * second, lasts: 20 * second},
		event{kind: flip, at: 50 * second})
}

func TestOnChange_IsToldOfLossesAndNotRebuilt(t *testing.T) {
	mustPass(t, setup{tracked: true}, notifierWith(false),
		event{kind: expireOffsets},
		event{kind: flip, at: 10 * second},
		event{kind: pause, at: 4 * minute, lasts: 3 * minute},
		event{kind: flip, at: 4*minute + 10*second, table: 1},
		event{kind: retention, at: 6 * minute},
		event{kind: pause, at: 8 * minute, lasts: minute},
		event{kind: flip, at: 8*minute + 10*second, table: 2},
		event{kind: skip, at: 8*minute + 20*second})
}

// Each redrive used to get only as far as the next change whose delay message had a later letter.
func TestOnChange_NeedsOneRedriveDespiteDelayMessages(t *testing.T) {
	readers := notifierWith(true)
	readers[0].notifier.wantsDelayed = true

	mustPass(t, setup{tracked: true, delayed: true}, readers,
		event{kind: poison, lasts: 2 * minute},
		event{kind: flip, at: second, choice: 15})
}

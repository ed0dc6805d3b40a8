package pipeline

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/sink"
	"github.com/kafkasync/kafkasync/source"
)

// topicGate keeps a run's messages from the topics that wait: those that another writer has taken,
// and those that Kafka refuses to create or describe. Their tables get a gap, and the other tables
// keep flowing. It is safe for concurrent use.
type topicGate struct {
	owner Owner
	// mayWait reports whether the run continues without a topic that Kafka refuses.
	mayWait func(topic string) bool
	log     *slog.Logger

	mu      sync.Mutex
	exists  map[string]bool
	refused map[string]*kafkasync.Fault
}

// newTopicGate returns the gate of a run. If Kafka refuses a topic that was in use, the whole
// pipeline waits, because a revoked ACL must not resend every table.
func (p *Pipeline) newTopicGate(wasInUse func(topic string) bool) *topicGate {
	return &topicGate{
		owner:   p.cfg.Owner,
		mayWait: func(topic string) bool { return p.cfg.SkipsOddRows && !wasInUse(topic) },
		log:     p.log,
		exists:  map[string]bool{},
		refused: map[string]*kafkasync.Fault{},
	}
}

// skipFunc reports whether a table's messages may be left out, because its topic waits.
type skipFunc func(table string, why *kafkasync.Fault) bool

func neverSkip(string, *kafkasync.Fault) bool { return false }

// waitingTopicError is the fault of a message that can be neither published nor skipped. The sink
// has not seen the message.
type waitingTopicError struct{ why *kafkasync.Fault }

func (e waitingTopicError) Error() string { return e.why.Error() }
func (e waitingTopicError) Unwrap() error { return e.why }

// admit precedes the publishing of messages. It creates and claims their topics, and returns the
// messages that may be published, with the installation in them.
func (g *topicGate) admit(ctx context.Context, out sink.Sink, msgs []kafkasync.Message, skip skipFunc) ([]kafkasync.Message, error) {
	refused, unknown := g.sortTopicsOf(msgs)
	for len(unknown) > 0 {
		if err := g.create(ctx, out, unknown); err != nil {
			return nil, fmt.Errorf("preparing the topics: %w", err)
		}
		refused, unknown = g.sortTopicsOf(msgs)
	}

	msgs, err := withoutWaiting(msgs, refused, skip)
	if err != nil {
		return nil, err
	}

	taken, err := g.owner.ClaimFor(ctx, out, msgs)
	if err != nil {
		return nil, fmt.Errorf("claiming topics: %w", err)
	}

	id := g.owner.InstallationID()
	for i := range msgs {
		msgs[i].Installation = id
	}
	return withoutWaiting(msgs, taken, skip)
}

func withoutWaiting(msgs []kafkasync.Message, waiting map[string]*kafkasync.Fault, skip skipFunc) ([]kafkasync.Message, error) {
	if len(waiting) == 0 {
		return msgs, nil
	}

	for i := range msgs {
		if why := waiting[msgs[i].Topic]; why != nil && !skip(msgs[i].Table, why) {
			return nil, waitingTopicError{why}
		}
	}
	return slicesx.WithoutFunc(msgs, func(m kafkasync.Message) bool { return waiting[m.Topic] != nil }), nil
}

// sortTopicsOf returns the topics of some messages that are refused, and those that this run has
// not asked for yet.
func (g *topicGate) sortTopicsOf(msgs []kafkasync.Message) (refused map[string]*kafkasync.Fault, unknown []string) {
	g.mu.Lock()
	defer g.mu.Unlock()

	for rest := msgs; len(rest) > 0; rest = rest[leadingRunLength(rest, sameTopic):] {
		switch name := rest[0].Topic; {
		case g.exists[name]:
		case g.refused[name] == nil:
			unknown = append(unknown, name)
		case refused == nil:
			refused = map[string]*kafkasync.Fault{name: g.refused[name]}
		default:
			refused[name] = g.refused[name]
		}
	}
	return refused, slicesx.SortedSet(unknown)
}

// create creates those of the topics that are missing, and remembers which are refused.
func (g *topicGate) create(ctx context.Context, out sink.Sink, topics []string) error {
	err := out.EnsureTopicsExist(ctx, topics)
	refused := sink.RefusedTopics(err)
	if err != nil && refused == nil {
		return err
	}

	for _, name := range slices.Sorted(maps.Keys(refused)) {
		if !g.mayWait(name) {
			return refused[name]
		}
	}

	if news := g.record(topics, refused); len(news) > 0 {
		g.log.WarnContext(ctx, "Kafka refuses topics, so their tables are not published", "topics", len(news), "err", refused[news[0]])
	}
	return nil
}

// record notes the result of a request, and returns the topics that are newly refused.
func (g *topicGate) record(topics []string, refused map[string]*kafkasync.Fault) (news []string) {
	g.mu.Lock()
	defer g.mu.Unlock()

	for _, name := range topics {
		switch why := refused[name]; {
		case why == nil:
			g.exists[name] = true
			delete(g.refused, name)
		case g.exists[name]: // another sink has just created it
		case g.refused[name] == nil:
			news = append(news, name)
			fallthrough
		default:
			g.refused[name] = why
		}
	}
	return news
}

// refusals returns the fault of each refused topic.
func (g *topicGate) refusals() map[string]*kafkasync.Fault {
	g.mu.Lock()
	defer g.mu.Unlock()
	return maps.Clone(g.refused)
}

// forgetRefusalsExcept forgets the other refused topics, and returns the rest.
func (g *topicGate) forgetRefusalsExcept(needed map[string][]string) (rest []string) {
	g.mu.Lock()
	defer g.mu.Unlock()

	maps.DeleteFunc(g.refused, func(name string, _ *kafkasync.Fault) bool { return needed[name] == nil })
	return slices.Sorted(maps.Keys(g.refused))
}

// retryRefusedTopics asks for the refused topics again until ctx ends. It has its own sink, so
// that no change waits for Kafka's answer.
func (p *Pipeline) retryRefusedTopics(ctx context.Context, lease Lease, gate *topicGate) error {
	for range wait.Ticks(ctx, p.cfg.CheckTopicsEvery) {
		if len(gate.refusals()) == 0 {
			continue
		}

		existing := source.PublishedTables(lease.CapturedTables())
		topics := gate.forgetRefusalsExcept(p.cfg.Carried(source.TablesOf(existing)))

		out, err := p.cfg.OpenSink(ctx)
		if err == nil {
			err = gate.create(ctx, out, topics)
			p.closeOrWarn("Kafka client for refused topics", out)
		}
		if err != nil {
			p.log.DebugContext(ctx, "cannot ask for the refused topics again", "err", err)
		}
	}
	return context.Cause(ctx)
}

// RefusedTopics returns one fault for each kind of refusal that keeps tables of the running
// pipeline from being published.
func (p *Pipeline) RefusedTopics() (faults []kafkasync.Fault) {
	monitor := p.topics.Load()
	if monitor == nil {
		return nil
	}

	refused := monitor.gate.refusals()
	byKind := map[kafkasync.FaultKind][]string{}
	for _, name := range slices.Sorted(maps.Keys(refused)) {
		byKind[refused[name].Kind] = append(byKind[refused[name].Kind], name)
	}

	for _, kind := range slices.Sorted(maps.Keys(byKind)) {
		first, others := byKind[kind][0], byKind[kind][1:]

		fault := *refused[first]
		fault.Risk = "the tables of a refused topic are not published; a backfill resends them once the topic exists"
		if len(others) > 0 {
			const maxListed = 5
			fault.What += " (likewise " + human.ListUpTo(others, maxListed) + ")"
			fault.WithFix(fault.FixSteps() + "\nfor the other topics: " + step.Command("kafkasync check"))
		}
		faults = append(faults, fault)
	}
	return faults
}

package installation

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/kafka/scan"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/raftstate/state"
	"github.com/kafkasync/kafkasync/sink"
	"github.com/kafkasync/kafkasync/source"
)

// Claims holds the claims of topics. It is implemented by *raftstate.Node.
type Claims interface {
	Identity
	Claim(topic string) state.Claim
	Claims() map[string]state.Claim
	SaveClaims(ctx context.Context, claims map[string]state.Claim) error
	Inheritance(pipeline string) state.Inheritance
	SaveInheritance(ctx context.Context, pipeline string, i state.Inheritance) error
}

// TopicsConfig holds the parts of a Topics. All must be set.
type TopicsConfig struct {
	Pipeline  string
	Pipelines []string // all of the config file
	Router    *route.Router
	Name      *Name
	Raft      Claims
	Reader    scan.Reader
	Logger    *slog.Logger
}

// Topics decides which topics one pipeline may publish to. It implements pipeline.Owner.
type Topics struct {
	cfg TopicsConfig

	mu      sync.Mutex
	allowed map[string]bool       // the topics that this run has found claimed or shared
	taken   map[string]takenTopic // those that wait for adoption
}

type takenTopic struct {
	id      string
	writers []scan.Writer // without ours
}

// NewTopics returns a Topics; it starts nothing.
func NewTopics(cfg TopicsConfig) *Topics {
	return &Topics{cfg: cfg, allowed: map[string]bool{}, taken: map[string]takenTopic{}}
}

// InstallationID implements pipeline.Owner.
func (t *Topics) InstallationID() string { return t.cfg.Raft.InstallationID() }

// RequireName implements pipeline.Owner.
func (t *Topics) RequireName(ctx context.Context) error { return t.cfg.Name.Require(ctx) }

// ClaimAtStart implements pipeline.Owner.
func (t *Topics) ClaimAtStart(ctx context.Context, out sink.Sink, tables []source.Coverage, topicIDs map[string]string) error {
	inheritance := t.cfg.Raft.Inheritance(t.cfg.Pipeline)
	if inheritance == state.InheritsAll {
		if err := t.claimUnseen(ctx, source.TablesOf(tables), topicIDs); err != nil {
			return err
		}
	}

	existing := source.PublishedTables(tables)
	found, err := fetchTopics(ctx, out, t.beginRun(source.TablesOf(existing), topicIDs))
	if err != nil {
		return err
	}
	if err := t.claim(ctx, found, inheritance); err != nil {
		return err
	}

	if inheritance == state.InheritsNothing {
		return nil
	}
	return t.cfg.Raft.SaveInheritance(ctx, t.cfg.Pipeline, state.InheritsNothing)
}

// claimUnseen claims the topics of tables without a look at their records.
func (t *Topics) claimUnseen(ctx context.Context, tables []string, topicIDs map[string]string) error {
	topics, _ := t.cfg.Router.Topics(tables) // the pipeline reports the error

	claims := map[string]state.Claim{}
	for _, topic := range topics {
		claims[topic.Name] = state.Claim{Granted: true, TopicID: topicIDs[topic.Name]}
	}
	return t.cfg.Raft.SaveClaims(ctx, claims)
}

// beginRun forgets the last run, and returns those of the tables' topics that need a claim.
func (t *Topics) beginRun(tables []string, topicIDs map[string]string) (unclaimed []string) {
	topics, _ := t.cfg.Router.Topics(tables) // the pipeline reports the error

	t.mu.Lock()
	defer t.mu.Unlock()

	clear(t.allowed)
	clear(t.taken)

	for _, topic := range topics {
		// Without ids, the claims are trusted. The pipeline restarts once it sees that one is new.
		id, isWatched := topicIDs[topic.Name]
		isWatched = isWatched || topicIDs == nil

		switch {
		case topic.Shared:
			t.allowed[topic.Name] = true
		case !t.cfg.Raft.Claim(topic.Name).Covers(id):
			unclaimed = append(unclaimed, topic.Name)
		case isWatched:
			t.allowed[topic.Name] = true
		}
	}
	return unclaimed
}

// ClaimFor implements pipeline.Owner.
func (t *Topics) ClaimFor(ctx context.Context, out sink.Sink, msgs []kafkasync.Message) (map[string]*kafkasync.Fault, error) {
	taken, unknown := t.sortTopicsOf(msgs)
	if len(unknown) == 0 {
		return taken, nil
	}

	found, err := awaitTopics(ctx, out, unknown, len(unknown))
	if err != nil {
		return nil, err
	}
	if err := t.claim(ctx, found, state.InheritsNothing); err != nil {
		return nil, err
	}

	taken, _ = t.sortTopicsOf(msgs)
	return taken, nil
}

// sortTopicsOf returns the topics of some messages that are taken, and those that this run has not
// looked at yet.
func (t *Topics) sortTopicsOf(msgs []kafkasync.Message) (taken map[string]*kafkasync.Fault, unknown []string) {
	t.mu.Lock()
	defer t.mu.Unlock()

	for i := range msgs {
		name := msgs[i].Topic
		isRepeat := i > 0 && name == msgs[i-1].Topic
		if isRepeat || t.allowed[name] || taken[name] != nil {
			continue
		}

		if waiting, isTaken := t.taken[name]; isTaken {
			if taken == nil {
				taken = map[string]*kafkasync.Fault{}
			}
			taken[name] = topicsTakenFault([]string{name}, waiting.writers)
		} else if topic, _ := t.cfg.Router.TopicOf(msgs[i].Table); topic.Shared {
			t.allowed[name] = true
		} else {
			unknown = append(unknown, name)
		}
	}
	return taken, slicesx.SortedSet(unknown)
}

// claim stores a claim for each topic that nobody else has used, and remembers the others as taken.
// The claims are read after the topics: another pipeline of ours claims a topic before it publishes.
func (t *Topics) claim(ctx context.Context, found []sink.Topic, inheritance state.Inheritance) error {
	unclaimed := slicesx.WithoutFunc(found, func(topic sink.Topic) bool { return t.cfg.Raft.Claim(topic.Name).Covers(topic.ID) })

	taken, err := t.findTaken(ctx, slicesx.WithoutFunc(unclaimed, isEmpty), inheritance)
	if err != nil {
		return err
	}

	claims := map[string]state.Claim{}
	for _, topic := range unclaimed {
		if _, isTaken := taken[topic.Name]; !isTaken {
			claims[topic.Name] = state.Claim{Granted: true, TopicID: topic.ID}
		}
	}
	if err := t.cfg.Raft.SaveClaims(ctx, claims); err != nil {
		return err
	}

	if len(taken) > 0 {
		t.cfg.Logger.WarnContext(ctx, "the tables of these topics are not published", "err", faultOfTaken(taken))
	}

	t.mu.Lock()
	defer t.mu.Unlock()

	maps.Copy(t.taken, taken)
	for _, topic := range found {
		_, isTaken := taken[topic.Name]
		t.allowed[topic.Name] = !isTaken
	}
	return nil
}

// findTaken returns those of the used topics that their records do not prove to be ours. Ours have
// no claim if they were mirrored to another cluster, or recreated under a producer.
func (t *Topics) findTaken(ctx context.Context, used []sink.Topic, inheritance state.Inheritance) (map[string]takenTopic, error) {
	writers, err := scan.FindWriters(ctx, t.cfg.Reader, slicesx.Map(used, func(topic sink.Topic) string { return topic.Name }))
	if err != nil {
		return nil, fmt.Errorf("finding the writers of topics that are not empty: %w", err)
	}

	taken := map[string]takenTopic{}
	for _, topic := range used {
		sample := writers[topic.Name]
		others := t.otherWriters(sample)
		isInDoubt := len(sample.Found) == 0 || sample.Unreadable != nil
		isUnproven := isInDoubt && inheritance == state.InheritsNothing

		if len(others) > 0 || isUnproven {
			taken[topic.Name] = takenTopic{topic.ID, others}
		}
	}
	return taken, nil
}

// otherWriters omits the pipelines of the config file, in this installation and its predecessors.
func (t *Topics) otherWriters(sample scan.Writers) []scan.Writer {
	ours := append(t.cfg.Raft.Predecessors(), t.cfg.Raft.InstallationID())
	return slicesx.WithoutFunc(sample.Found, func(w scan.Writer) bool {
		return slices.Contains(ours, w.Installation) && slices.Contains(t.cfg.Pipelines, w.Pipeline)
	})
}

// Taken returns the topics that wait for adoption, sorted.
func (t *Topics) Taken() []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Sorted(maps.Keys(t.taken))
}

// Warnings returns the fault of the topics that wait for adoption, if any of the tables needs one.
func (t *Topics) Warnings(needed []route.Topic) []kafkasync.Fault {
	t.mu.Lock()
	defer t.mu.Unlock()

	taken := map[string]takenTopic{}
	for _, topic := range needed {
		if waiting, isTaken := t.taken[topic.Name]; isTaken {
			taken[topic.Name] = waiting
		}
	}

	if len(taken) == 0 {
		return nil
	}
	return []kafkasync.Fault{*faultOfTaken(taken)}
}

func faultOfTaken(taken map[string]takenTopic) *kafkasync.Fault {
	var writers []scan.Writer
	for _, topic := range taken {
		writers = append(writers, topic.writers...)
	}
	return topicsTakenFault(slices.Sorted(maps.Keys(taken)), writers)
}

// Adopt claims topics that Taken has returned. It takes effect at the pipeline's next start.
func (t *Topics) Adopt(ctx context.Context, topics []string) error {
	claims := map[string]state.Claim{}

	t.mu.Lock()
	for _, name := range topics {
		if topic, isTaken := t.taken[name]; isTaken {
			claims[name] = state.Claim{Granted: true, TopicID: topic.id}
		}
	}
	t.mu.Unlock()

	return t.cfg.Raft.SaveClaims(ctx, claims)
}

// Inherit makes the pipeline's next start claim the topics of the installation's predecessors.
func (t *Topics) Inherit(ctx context.Context) error {
	if t.cfg.Raft.Inheritance(t.cfg.Pipeline) == state.InheritsAll {
		return nil
	}
	return t.cfg.Raft.SaveInheritance(ctx, t.cfg.Pipeline, state.InheritsUnlessForeign)
}

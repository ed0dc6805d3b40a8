package nodes

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/delayer"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/database"
	"github.com/kafkasync/kafkasync/internal/control/node"
	"github.com/kafkasync/kafkasync/internal/dev/sim"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/group/grouptest"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/sink"
	"github.com/kafkasync/kafkasync/sink/kafka"
	"github.com/kafkasync/kafkasync/source"
)

// passingPrefix begins the name of each schema, topic and consumer group that comes and goes.
const passingPrefix = "passing_"

// churnWorld is a sim.StoreCluster whose tables come and go, each with a topic that has a delay.
// The delayers are the real ones. The test plays the source's part in DDL.
type churnWorld struct {
	*sim.StoreCluster

	mu     sync.Mutex
	memory source.PipelineState // of the newest run
	topics []string             // the passing ones that exist, sorted as in a group
}

// newChurnWorld starts nothing. Its database can have a table items in each of so many schemas.
func newChurnWorld(t *testing.T, schemas int) *churnWorld {
	s := sim.NewCluster(t, `tables: [{match: public.*, delay: 0}, {match: "`+passingPrefix+`*.items", topic: "{schema}", delay: 1s}]`)
	for i := range schemas {
		s.DB.WithTenants(passingName(i))
		s.DB.Rows.WithTenants(passingName(i))
	}

	w := &churnWorld{StoreCluster: &sim.StoreCluster{Cluster: s, Plain: s.Config}}
	s.PrepareNode = w.connectNode
	return w
}

func passingName(number int) string { return fmt.Sprint(passingPrefix, number) }

func (w *churnWorld) connectNode(parts *node.Dependencies) {
	host := w.Hosts[parts.Raft.ID]

	parts.Groups = w
	parts.NewSource = func(*config.Config, config.Pipeline, source.Selector, bool, *slog.Logger) (database.Source, error) {
		return churnSource{sim.HostedSource{Database: w.DB, Host: host}, w}, nil
	}
	parts.NewDelayer = func(cfg delayer.Config) (*delayer.Delayer, error) {
		cfg.OpenSink = func(ctx context.Context) (sink.Sink, error) { return w.Kafka.OpenSink(ctx, host) }

		return delayer.NewOn(cfg, func(partitions int) (delayer.GroupClient, error) {
			member := w.Kafka.Topics.Group("delayer").Join(partitions, func(string) error { return nil })
			return delayerMember{member}, nil
		})
	}
}

type delayerMember struct{ *grouptest.Member }

func (delayerMember) SetFetchMode(group.FetchMode) {}

// Find implements status.Groups. Each consumer keeps up with all passing topics that exist.
func (w *churnWorld) Find(ctx context.Context, q kafka.GroupQuery) (kafka.GroupListing, error) {
	found, err := w.Kafka.Find(ctx, q)

	w.mu.Lock()
	defer w.mu.Unlock()

	for i := range found.Groups {
		for _, topic := range w.topics {
			if q.Topics[topic] && found.Groups[i].Name == lastingGroup {
				found.Groups[i].Topics = append(found.Groups[i].Topics, kafka.GroupTopic{Topic: topic})
			}
		}
	}
	return found, err
}

// Close implements status.Groups.
func (*churnWorld) Close() {}

func (w *churnWorld) createTopic(name string) {
	w.Kafka.Topics.CreateTopic(name, sim.Partitions, false)
	w.Kafka.Topics.InspectTopics(func(topics map[string]*grouptest.Topic) {
		topics[name].ID = name + "-1" // as the sinks report it
	})

	w.mu.Lock()
	defer w.mu.Unlock()
	w.topics = slicesx.SortedSet(w.topics, []string{name})
}

func (w *churnWorld) deleteTopic(name string) {
	w.Kafka.Mu.Lock()
	before := len(w.Kafka.Records())
	w.Kafka.DropTopic(name)
	w.Kafka.Copied -= before - len(w.Kafka.Records())
	w.Kafka.Mu.Unlock()

	w.Kafka.Topics.DeleteTopic(name)

	w.mu.Lock()
	defer w.mu.Unlock()
	w.topics = slicesx.Without(w.topics, name)
}

// inRun repeats a write of the source until a run of the pipeline has stored it.
func (w *churnWorld) inRun(write func(ctx context.Context, memory source.PipelineState) error) {
	w.T.Helper()
	w.Await(time.Minute, "a run that stores the DDL", func(status api.Status) bool {
		w.mu.Lock()
		memory := w.memory
		w.mu.Unlock()
		return sim.IsStreaming(status) && write(w.T.Context(), memory) == nil
	})
}

// churnSource captures no passing table at its first start.
type churnSource struct {
	sim.HostedSource

	w *churnWorld
}

func (s churnSource) PrepareFirstStart(ctx context.Context, memory source.PipelineState) (source.Position, error) {
	at, err := s.HostedSource.PrepareFirstStart(ctx, memory)
	if err != nil {
		return "", err
	}

	lasting := slices.DeleteFunc(memory.CapturedTables(), func(c source.Coverage) bool { return strings.HasPrefix(c.Table, passingPrefix) })
	return at, memory.SaveCapturedTables(ctx, lasting, nil)
}

func (s churnSource) Open(ctx context.Context, from source.Position, memory source.PipelineState) (source.Stream, error) {
	s.w.mu.Lock()
	s.w.memory = memory
	s.w.mu.Unlock()

	return s.HostedSource.Open(ctx, from, memory)
}

func (churnSource) NamesInUse(context.Context, []string) ([]string, error) { return nil, nil }

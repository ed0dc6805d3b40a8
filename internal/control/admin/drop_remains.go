package admin

import (
	"context"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/control/installation"
	"github.com/kafkasync/kafkasync/internal/control/supervisor"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/kafka/scan"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/source"
)

const (
	// remainsTimeout leaves time to answer: the drop has succeeded, whatever becomes of the list.
	remainsTimeout = 15 * time.Second
	// namesPerCommand is a compromise, because each of Kafka's tools takes seconds to start.
	namesPerCommand = 20
)

// Kafka holds what 'pipeline drop' needs to list the topics and groups that remain.
type Kafka struct {
	Name   string // the config file's
	Claims installation.Claims
	Reader scan.Reader

	// FindReaders is kafka.FindReaders.
	FindReaders func(ctx context.Context, topics []string) (map[string][]string, error)
	// Tool returns the start of a command line for one of Kafka's tools.
	Tool func(name string) string
}

// listRemains returns what a pipeline has left on the servers. p is its state before the drop.
func (op *Operator) listRemains(ctx context.Context, p *raftstate.Pipeline) []api.Remains {
	ctx, cancel := context.WithTimeout(ctx, remainsTimeout)
	defer cancel()

	remains := op.remainingIdentities(ctx, p)
	if op.Kafka == nil {
		return remains
	}

	inKafka, err := op.remainsInKafka(ctx, p)
	if err != nil {
		inKafka = append(inKafka, api.Remains{What: "Further topics or consumer groups may remain, but could not be listed: " + err.Error()})
	}
	return append(remains, inKafka...)
}

// remainingIdentities needs the pipeline in the config file, which alone names its database.
func (op *Operator) remainingIdentities(ctx context.Context, p *raftstate.Pipeline) []api.Remains {
	m := op.Pipelines.Find(p.Name)
	if m == nil {
		return nil
	}
	db, hasIdentities := m.Source.(source.IdentityResetter)
	if !hasIdentities {
		return nil
	}

	statements, err := db.ResetIdentitySQL(ctx, source.TablesOf(p.Covered))
	switch {
	case err != nil:
		return []api.Remains{{What: "The tables' replica identities could not be listed: " + err.Error()}}
	case len(statements) == 0:
		return nil
	}

	return []api.Remains{{
		What: "These tables log more than their primary key, and are in no other publication. " +
			"To reset them, run this as their owner; each statement locks its table for a moment:",
		Statements: statements,
	}}
}

func (op *Operator) remainsInKafka(ctx context.Context, p *raftstate.Pipeline) ([]api.Remains, error) {
	// The topics and the groups go with the name.
	if rival, err := op.Name.Rival(ctx); err != nil || rival != (installation.Owner{}) {
		return nil, err
	}

	inUse, isLast := op.topicsOfOtherPipelines(p)
	var published []route.Topic
	m := op.Pipelines.Find(p.Name)
	if m != nil {
		published = topicsOf(m, p.Covered, p.Dropped, p.Settled)
	}

	// A claim names no pipeline. Without the rules, all that no other pipeline uses must serve.
	candidates := op.Kafka.unsharedTopics(published, isLast || m == nil)
	topics, err := op.Kafka.withoutTopicsOfOthers(ctx, slicesx.Without(candidates, inUse...))
	if err != nil {
		return nil, err
	}

	read := slicesx.SortedSet(topics, slicesx.Map(published, func(t route.Topic) string { return t.Name }))
	readers, err := op.Kafka.FindReaders(ctx, read)
	groups := op.Kafka.idleGroups(readers, topics, isLast)
	if isLast {
		topics = append(topics, installation.OwnerTopic(op.Kafka.Name))
	}
	return op.Kafka.describe(groups, topics, isLast), err
}

// topicsOfOtherPipelines also reports whether no pipeline but the dropped one is left.
func (op *Operator) topicsOfOtherPipelines(dropped *raftstate.Pipeline) (topics []string, isLast bool) {
	removed := op.Pipelines.RemovedFromConfig(op.Peers.Status().Pipelines)
	isLast = slicesx.All(removed, func(p raftstate.Pipeline) bool { return p.Name == dropped.Name })

	for i := range op.Pipelines {
		m := &op.Pipelines[i]
		if m.Name == dropped.Name || m.Supervisor.IsDropped() {
			continue
		}
		isLast = false

		state := cluster.PipelineState(op.Peers, m.Name)
		if len(state.Covered) == 0 { // it has yet to start, perhaps as the dropped one's successor
			state.Covered = dropped.Covered
		}
		for _, t := range topicsOf(m, state.Covered, state.Dropped) {
			topics = append(topics, t.Name)
		}
	}
	return topics, isLast
}

func topicsOf(m *supervisor.Pipeline, tables ...[]source.Coverage) []route.Topic {
	topics, _ := m.Router.Topics(source.TablesOf(slices.Concat(tables...))) // the others have no topic
	return topics
}

// unsharedTopics returns the stores' topics, and the claimed ones that the rules do not share.
// Unless allClaims is set, it considers only the published topics.
func (k *Kafka) unsharedTopics(published []route.Topic, allClaims bool) []string {
	claims := k.Claims.Claims()
	owned := map[string]bool{}
	for name, claim := range claims {
		owned[name] = allClaims && claim.Granted
	}

	for _, t := range published {
		isOfStore := strings.HasPrefix(t.Name, k.Name+".store.")
		owned[t.Name] = isOfStore || claims[t.Name].Granted && !t.Shared
	}
	return slicesx.Filter(slices.Sorted(maps.Keys(owned)), func(name string) bool { return owned[name] })
}

// withoutTopicsOfOthers omits the topics to which somebody else has written lately. A claim cannot
// know who came later.
func (k *Kafka) withoutTopicsOfOthers(ctx context.Context, topics []string) ([]string, error) {
	writers, err := scan.FindWriters(ctx, k.Reader, topics)
	if err != nil {
		return nil, err
	}

	ours := append(k.Claims.Predecessors(), k.Claims.InstallationID())
	isOurs := func(w scan.Writer) bool { return w.Pipeline != "" && slices.Contains(ours, w.Installation) }
	return slicesx.Filter(topics, func(topic string) bool { return slicesx.All(writers[topic].Found, isOurs) }), nil
}

// idleGroups returns the groups that have nothing to read once the topics are deleted.
func (k *Kafka) idleGroups(readers map[string][]string, topics []string, isLast bool) []string {
	deleted := slicesx.Set(topics)

	return slicesx.Filter(slices.Sorted(maps.Keys(readers)), func(name string) bool {
		if strings.HasPrefix(name, k.Name+"-delayer-") { // it serves all pipelines
			return isLast
		}
		isOfStore := strings.HasPrefix(name, record.GroupPrefix(k.Name))
		return isOfStore && isLast || slicesx.All(readers[name], func(topic string) bool { return deleted[topic] })
	})
}

// describe lists the groups first, because Kafka may forget a group with its last topic.
func (k *Kafka) describe(groups, topics []string, isLast bool) (remains []api.Remains) {
	users := "the consumers"
	if isLast {
		users += " and all nodes"
	}

	if len(groups) > 0 {
		r := api.Remains{What: "Kafka keeps " + human.Pluralize(len(groups), "consumer group") +
			" with nothing left to read. To delete them, stop " + users + ", and run:"}
		for some := range slices.Chunk(groups, namesPerCommand) {
			flags := slicesx.Map(some, func(name string) string { return quote.Flag("--group", name) })
			r.Statements = append(r.Statements, k.Tool("kafka-consumer-groups.sh")+" --delete "+strings.Join(flags, " "))
		}
		remains = append(remains, r)
	}

	if len(topics) > 0 {
		r := api.Remains{What: "Kafka keeps " + human.Pluralize(len(topics), "topic") +
			" that only this installation has written, and no pipeline uses. To delete them with their messages, stop " + users + ", and run:"}
		for some := range slices.Chunk(topics, namesPerCommand) {
			// The tool takes a regular expression, in which a dot would match other topics.
			pattern := strings.Join(slicesx.Map(some, regexp.QuoteMeta), "|")
			r.Statements = append(r.Statements, k.Tool("kafka-topics.sh")+" --delete --if-exists "+quote.Flag("--topic", pattern))
		}
		remains = append(remains, r)
	}
	return remains
}

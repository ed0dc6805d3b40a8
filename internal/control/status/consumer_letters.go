package status

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/kafka/deadletter"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/kafka/scan"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/sink/kafka"
)

const (
	// maxLetterTopics bounds the leader's memory, whatever the groups report.
	maxLetterTopics = 100
	// unreadableAfter is how long reading a dead-letter topic may fail. A long topic needs several
	// polls, each of which ends with a timeout.
	unreadableAfter = 2 * time.Minute
)

var errTooManyLetterTopics = errors.New("the leader follows at most 100 dead-letter topics, so consumers should share one")

// letterMonitor follows the dead-letter topics that the groups report, and deletes their closed
// letters.
type letterMonitor struct {
	kafka     scan.Trimmer
	mayDelete func() bool
	log       *slog.Logger
	topics    map[string]*letterTopic

	sets atomic.Pointer[map[string]*deadletter.Set] // those of topics, for other goroutines
}

type letterTopic struct {
	set       *deadletter.Set
	summaries map[string]deadletter.Summary // by group

	tried        time.Time
	err          error // of the last read
	failingSince time.Time

	deleteTried time.Time
	deleteErr   error
}

// letterTopicsOf returns the dead-letter topics of a group, and for each whether the group may not
// read it. There are several while a deploy changes the topic.
func letterTopicsOf(g *kafka.Group) (denied map[string]bool) {
	denied = map[string]bool{}
	for i := range g.Topics {
		for _, report := range g.Topics[i].Reports {
			if report.DeadLetters != "" {
				denied[report.DeadLetters] = denied[report.DeadLetters] || report.LettersDenied
			}
		}
	}
	return denied
}

// update reads the new records of the groups' dead-letter topics.
func (m *letterMonitor) update(ctx context.Context, groups []kafka.Group) {
	topics := map[string]*letterTopic{}
	for i := range groups {
		for _, name := range slices.Sorted(maps.Keys(letterTopicsOf(&groups[i]))) {
			if topics[name] == nil && len(topics) < maxLetterTopics {
				topics[name] = cmp.Or(m.topics[name], &letterTopic{set: deadletter.NewSet(name, "")})
			}
		}
	}
	m.follow(topics)

	// The order is random, so that a slow topic does not always use up the time of the same others.
	for _, t := range topics {
		if !t.isDenied() || time.Since(t.tried) >= retryDeniedAfter {
			t.read(ctx, m.kafka)
		}
		if t.err == nil && time.Since(t.deleteTried) >= retryDeniedAfter && m.mayDelete() {
			m.deleteExpired(ctx, t)
		}
	}
}

// follow replaces the topics that the monitor follows.
func (m *letterMonitor) follow(topics map[string]*letterTopic) {
	sets := map[string]*deadletter.Set{}
	for name, t := range topics {
		sets[name] = t.set
	}

	m.topics = topics
	m.sets.Store(&sets)
}

func (m *letterMonitor) deleteExpired(ctx context.Context, t *letterTopic) {
	t.deleteTried = time.Now()
	expired := t.set.Expired()
	if len(expired) == 0 {
		t.deleteErr = nil
		return
	}

	err := m.kafka.DeleteRecords(ctx, expired)
	if err != nil && t.deleteErr == nil {
		m.log.InfoContext(ctx, "closed dead letters stay in Kafka", "topic", expired[0].Topic, "err", err)
	}
	t.deleteErr = err
}

func (t *letterTopic) read(ctx context.Context, reader scan.Reader) {
	if t.err == nil {
		t.failingSince = time.Now()
	}

	t.tried = time.Now()
	t.err = t.set.Update(ctx, reader)
	t.summaries = t.set.Summaries()
}

func (t *letterTopic) isDenied() bool { return rdkafka.IsCode(t.err, ck.ErrTopicAuthorizationFailed) }

// inheritFailures keeps a topic that was unreadable for the last leader so, until a read succeeds.
func (m *letterMonitor) inheritFailures(g *kafka.Group, lasting map[string]time.Time) {
	for name := range letterTopicsOf(g) {
		c := api.Condition{Part: api.PartConsumer, Names: []string{g.Name}}
		c.Kind = condition.LettersUnread
		c.Subject = name

		since, lasts := lasting[c.ProblemIDs()[0]]
		if t := m.topics[name]; lasts && t != nil {
			t.failingSince = since.Add(-unreadableAfter)
		}
	}
}

// status returns the state of a group's dead-letter topics, sorted by name.
func (m *letterMonitor) status(g *kafka.Group) (all []api.DeadLetters) {
	denied := letterTopicsOf(g)
	for _, name := range slices.Sorted(maps.Keys(denied)) {
		t := cmp.Or(m.topics[name], &letterTopic{err: errTooManyLetterTopics})
		open := t.summaries[g.Name]

		shown := api.DeadLetters{
			Topic:          name,
			Open:           open.Rows,
			More:           open.More,
			Since:          open.Since.UTC(),
			NodesDenied:    t.isDenied(),
			ConsumerDenied: denied[name],
			DeleteDenied:   rdkafka.IsCode(t.deleteErr, ck.ErrTopicAuthorizationFailed),
		}
		if t.isDenied() || t.err != nil && time.Since(t.failingSince) >= unreadableAfter {
			shown.Error = t.err.Error()
		}
		shown.Reading = t.err != nil && shown.Error == ""
		all = append(all, shown)
	}
	return all
}

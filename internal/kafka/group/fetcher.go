package group

import (
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// maxConsumersPerFetcher limits the consumers of one fetcher. librdkafka has no fetch sessions
// (KIP-227), so each fetch lists all of the client's partitions, and the cost of fetching one new
// record grows with the number of consumers.
const maxConsumersPerFetcher = 25

// fetcher is a librdkafka consumer that fetches the partitions of several StandaloneConsumers. It
// never joins a group.
type fetcher struct {
	client    *Kafka
	consumers []*StandaloneConsumer // guarded by fetcherSet.mu
}

// fetcherSet holds the fetchers of a Pool. The zero value is ready.
type fetcherSet struct {
	mu   sync.Mutex
	open []*fetcher
}

// acquire finds or creates a fetcher for a consumer, and adds the consumer to it. It skips fetchers
// that are full or read one of the consumer's topics, because a client reads a partition at only
// one offset. A new fetcher takes this consumer's settings.
func (s *fetcherSet) acquire(user *StandaloneConsumer, log *slog.Logger) (*fetcher, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	sharesTopic := func(other *StandaloneConsumer) bool {
		return slices.ContainsFunc(user.topics, func(topic string) bool { return slices.Contains(other.topics, topic) })
	}
	i := slices.IndexFunc(s.open, func(f *fetcher) bool {
		return len(f.consumers) < maxConsumersPerFetcher && !slices.ContainsFunc(f.consumers, sharesTopic)
	})

	if i < 0 {
		admin := user.admin
		client, err := Join(admin, admin.brokers, admin.group, user.expectedPartitions, admin.settings, log)
		if err != nil {
			return nil, err
		}
		f := &fetcher{client: client}
		i = len(s.open)
		s.open = append(s.open, f)
		go s.runPollLoop(f)
	}

	f := s.open[i]
	f.consumers = append(f.consumers, user)
	return f, nil
}

// detachConsumer removes a consumer from its fetcher, which is closed once its last consumer has
// left.
//
// Once any consumer has left, the fetcher accepts no new consumers. A consumer restarts after a
// stall or a certificate renewal in order to get a new Kafka client, and the fetcher's client would
// be just as stale.
func (s *fetcherSet) detachConsumer(consumer *StandaloneConsumer) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f := consumer.fetcher
	s.stopAcceptingConsumers(f)
	f.consumers = slices.DeleteFunc(f.consumers, func(u *StandaloneConsumer) bool { return u == consumer })
	if len(f.consumers) == 0 {
		f.client.InterruptPoll()
	}
}

// stopAcceptingConsumers keeps acquire from adding consumers to f. The caller holds s.mu.
func (s *fetcherSet) stopAcceptingConsumers(f *fetcher) {
	s.open = slices.DeleteFunc(s.open, func(other *fetcher) bool { return other == f })
}

// runPollLoop polls the Kafka client of f, and forwards each error to all
// consumers that share the client. Polling also keeps fetch.wait.max.ms tuned. The client is closed
// once the last consumer has left.
func (s *fetcherSet) runPollLoop(f *fetcher) {
	defer f.client.Close()
	for {
		event, fatal := f.client.Poll(wait.ClockAlignedPause(time.Second))

		s.mu.Lock()
		users := f.consumers
		if fatal != nil { // librdkafka reports it only once, so a later user would never find out
			s.stopAcceptingConsumers(f)
		}
		if err, failed := event.(error); failed || fatal != nil {
			for _, user := range users {
				user.reportError(err, fatal)
			}
		}
		s.mu.Unlock()

		if len(users) == 0 {
			return
		}
	}
}

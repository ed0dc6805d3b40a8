package group

import (
	"context"
	"errors"
	"sync"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

const (
	// poolLinger is how long an unused client stays open. It is longer than the interval between a
	// member's periodic requests for offsets.
	poolLinger = 30 * time.Second
	// minClientAge is how old a client must be before an error replaces it. Otherwise a caller that
	// retries quickly would open a client for each attempt.
	minClientAge = time.Second
	// A requestLimiter admits maxRequests requests at a time. A request that takes longer than
	// slowRequest no longer counts toward that limit, so that an unresponsive broker does not block
	// the requests to other brokers.
	maxRequests = 4
	slowRequest = 250 * time.Millisecond
	// maxQueueTime is how long a member waits at a requestLimiter before it sends its request
	// anyway.
	maxQueueTime = 2 * time.Second
)

// Pool shares two admin clients among any number of consumer groups: one for topics and one for
// groups. Each librdkafka client has two threads, plus a thread and a connection per broker.
//
// An admin client is opened on first use, and closed once it has been unused for poolLinger, so a
// Pool needs no Close. A Pool is safe for concurrent use.
type Pool struct {
	*poolClients

	standalone bool
}

// poolClients holds the clients of a Pool. Pool.Standalone returns a second Pool that shares them.
type poolClients struct {
	// Buffers holds the *rdkafka.Records that the members read into.
	Buffers sync.Pool

	fetchers fetcherSet

	topics sharedClientHolder[*rdkafka.Admin]
	groups sharedClientHolder[*rdkafka.GroupAdmin]
	ends   endOffsetsBatcher

	groupRequests  requestLimiter // for the client in groups
	memberRequests requestLimiter // see throttledCommitReader
}

// NewPool returns a Pool without open clients.
func NewPool() *Pool {
	return &Pool{
		poolClients: &poolClients{groupRequests: make(requestLimiter, maxRequests), memberRequests: make(requestLimiter, maxRequests)},
	}
}

// Standalone returns a Pool with the same clients, for groups that have only one consumer. Such a
// consumer uses OpenStandaloneConsumer instead of joining its group.
func (p *Pool) Standalone() *Pool { return &Pool{poolClients: p.poolClients, standalone: true} }

// IsStandalone reports whether p is a result of Standalone. p may be nil.
func (p *Pool) IsStandalone() bool { return p != nil && p.standalone }

// Admin returns the PoolAdmin of a group. All calls on one Pool must have the same brokers and
// credentials.
func (p *Pool) Admin(brokers []string, group string, s Settings) *PoolAdmin {
	return &PoolAdmin{pool: p, brokers: brokers, group: group, settings: s}
}

// requestLimiter limits concurrent requests. Each request blocks an OS thread, and Go never ends
// idle threads.
type requestLimiter chan struct{}

// acquire waits for a request's turn, or until ctx ends. The caller calls done after the request.
func (l requestLimiter) acquire(ctx context.Context) (done func()) {
	select {
	case l <- struct{}{}:
		release := sync.OnceFunc(func() { <-l })
		slow := time.AfterFunc(slowRequest, release)
		return func() {
			slow.Stop()
			release()
		}
	case <-ctx.Done():
		return func() {}
	}
}

// PoolAdmin sends the admin requests of one group through a Pool. It implements Admin,
// rdkafka.EndOffsetsReader and rdkafka.CommittedOffsetsReader.
type PoolAdmin struct {
	pool     *Pool
	brokers  []string
	group    string
	settings Settings
}

func (a *PoolAdmin) withTopicAdmin(request func(*rdkafka.Admin) error) error {
	return a.pool.topics.withClient(request, func() (*rdkafka.Admin, error) {
		return rdkafka.NewAdmin("kafkasync", a.brokers, a.settings.User, a.settings.Token)
	})
}

func (a *PoolAdmin) withGroupAdmin(ctx context.Context, request func(*rdkafka.GroupAdmin) error) error {
	defer a.pool.groupRequests.acquire(ctx)()
	if err := context.Cause(ctx); err != nil {
		return err
	}
	return a.pool.groups.withClient(request, func() (*rdkafka.GroupAdmin, error) {
		return rdkafka.NewGroupAdmin(a.settings.properties(a.brokers, a.group), a.settings.Token)
	})
}

// DescribeTopics implements rdkafka.TopicAdmin.
func (a *PoolAdmin) DescribeTopics(
	ctx context.Context, topics ck.TopicCollection, options ...ck.DescribeTopicsAdminOption,
) (result ck.DescribeTopicsResult, err error) {
	err = a.withTopicAdmin(func(admin *rdkafka.Admin) (err error) {
		result, err = admin.DescribeTopics(ctx, topics, options...)
		return err
	})
	return result, err
}

// ListOffsets implements rdkafka.TopicAdmin. An error for any one partition fails the whole call.
// The shared client may have cached an outdated partition leader, and only a failed call makes the
// pool replace that client.
func (a *PoolAdmin) ListOffsets(
	ctx context.Context, partitions map[ck.TopicPartition]ck.OffsetSpec, options ...ck.ListOffsetsAdminOption,
) (result ck.ListOffsetsResult, err error) {
	err = a.withTopicAdmin(func(admin *rdkafka.Admin) (err error) {
		result, err = admin.ListOffsets(ctx, partitions, options...)
		for _, one := range result.ResultInfos {
			if one.Error.Code() != ck.ErrNoError {
				return one.Error
			}
		}
		return err
	})
	return result, err
}

// Committed implements rdkafka.CommittedOffsetsReader.
func (a *PoolAdmin) Committed(ctx context.Context, positions []rdkafka.Position, _ time.Duration) ([]rdkafka.Position, error) {
	var committed map[rdkafka.PartitionKey]rdkafka.Position
	err := a.withGroupAdmin(ctx, func(admin *rdkafka.GroupAdmin) (err error) {
		committed, err = admin.CommittedWithMetadata(ctx, a.group)
		return err
	})
	return rdkafka.CommittedAmong(positions, committed, err)
}

// Commit commits offsets for the group. It fails if the group has members.
func (a *PoolAdmin) Commit(ctx context.Context, positions []rdkafka.Position) error {
	return a.withGroupAdmin(ctx, func(admin *rdkafka.GroupAdmin) error { return admin.Commit(ctx, a.group, positions) })
}

// DeleteGroup deletes the group. It fails if the group has members. A missing group is not an
// error.
func (a *PoolAdmin) DeleteGroup(ctx context.Context) error {
	err := a.withGroupAdmin(ctx, func(admin *rdkafka.GroupAdmin) error { return admin.Delete(ctx, a.group) })
	if rdkafka.IsCode(err, ck.ErrGroupIDNotFound) {
		return nil
	}
	return err
}

// Close implements Admin. The clients belong to the Pool, and stay open.
func (a *PoolAdmin) Close() {}

// throttledCommitReader limits how many group members request their committed offsets at the same
// time. The members of a Pool get their end offsets from one shared request, and each then asks for
// its committed offsets. Without a limit, all those requests would reach Kafka at once.
type throttledCommitReader struct {
	gate   requestLimiter
	member rdkafka.CommittedOffsetsReader
}

func (r throttledCommitReader) Committed(
	ctx context.Context, positions []rdkafka.Position, limit time.Duration,
) ([]rdkafka.Position, error) {
	queueing, cancel := context.WithTimeout(ctx, maxQueueTime)
	defer cancel()
	defer r.gate.acquire(queueing)()
	return r.member.Committed(ctx, positions, limit)
}

// sharedClientHolder holds the current client of one type. The zero value is ready.
type sharedClientHolder[C interface{ Close() }] struct {
	mu      sync.Mutex
	current *sharedClient[C] // nil while no client is open
}

type sharedClient[C any] struct {
	client C
	opened time.Time

	// Guarded by sharedClientHolder.mu.
	users  int
	expiry *time.Timer // set while the current client has no users
}

// withClient calls request with the current client, which it opens if necessary. After a transient
// error, later calls get a new client. Only a new client reads renewed certificates, and is certain
// to find brokers that have moved.
func (s *sharedClientHolder[C]) withClient(request func(C) error, open func() (C, error)) error {
	c, err := s.acquire(open)
	if err != nil {
		return err
	}
	err = request(c.client)
	failed := !errors.Is(err, context.Canceled) && (rdkafka.IsTransient(err) || rdkafka.IsCode(err, ck.ErrNoent))
	s.release(c, failed && time.Since(c.opened) >= minClientAge)
	return err
}

func (s *sharedClientHolder[C]) acquire(open func() (C, error)) (*sharedClient[C], error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.current == nil {
		client, err := open()
		if err != nil {
			return nil, err
		}
		s.current = &sharedClient[C]{client: client, opened: time.Now()}
	}

	c := s.current
	c.users++
	if c.expiry != nil {
		c.expiry.Stop()
		c.expiry = nil
	}
	return c, nil
}

// release ends a use of c. If replace is set, later callers get a new client. A replaced client is
// closed by its last user.
func (s *sharedClientHolder[C]) release(c *sharedClient[C], replace bool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if replace && s.current == c {
		s.current = nil
	}

	c.users--
	switch {
	case c.users > 0:
	case s.current != c:
		go c.client.Close() // may wait for an unreachable broker
	default:
		c.expiry = time.AfterFunc(poolLinger, func() { s.closeIfUnused(c) })
	}
}

// closeIfUnused closes c, unless a caller has acquired c since the timer fired.
func (s *sharedClientHolder[C]) closeIfUnused(c *sharedClient[C]) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.current == c && c.users == 0 {
		s.current = nil
		go c.client.Close()
	}
}

package kafka

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/rdkafka"
)

// Reach returns nil if every broker of the cluster accepts a new connection and answers before ctx ends. Publishing needs all of them,
// because each may lead a partition. If none answers, Reach returns the Fault that Publish would give to Notify.
func Reach(ctx context.Context, cfg Config) error {
	// The producer, whose errors the Fault explains, must connect at once and not when it first needs a broker.
	properties := map[string]string{"enable.sparse.connections": "false"}
	maps.Copy(properties, cfg.Properties)
	cfg.Properties = properties
	s, err := Open(ctx, cfg, Options{})
	if err != nil {
		return err
	}
	// Close may wait for a silent broker, so it runs in a goroutine of its own. It always returns nil.
	defer func() { go func() { _ = s.Close() }() }()
	limit := metadataTry
	if until, ok := ctx.Deadline(); ok {
		limit = max(time.Millisecond, time.Until(until))
	}
	_, err = s.reach(ctx, limit)
	return err
}

// reach asks all brokers, and returns how many there are: 0 if none has answered. The error is a Fault.
func (s *Sink) reach(ctx context.Context, limit time.Duration) (brokers int, err error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	var cluster *ck.Metadata
	if err = s.answered(ctx, limit); err == nil { // first, because GetMetadata cannot be cancelled
		until, _ := ctx.Deadline()
		// Any broker answers this; DescribeCluster would wait for a certain one. Without a topic, it would list all. It need not exist.
		cluster, err = s.admin.GetMetadata(new("__consumer_offsets"), false, max(1, int(time.Until(until).Milliseconds())))
	}
	if err != nil || len(cluster.Brokers) == 0 {
		if s.window.getLastError() == nil {
			if err == nil || errors.Is(err, context.DeadlineExceeded) {
				err = ck.NewError(ck.ErrTimedOut, "no response", false)
			}
			s.window.setLastError(err)
		}
		return 0, s.silenceFault(limit)
	}
	silent := make([]string, len(cluster.Brokers))
	var asked sync.WaitGroup
	for i, n := range cluster.Brokers {
		asked.Go(func() {
			if !s.answers(ctx, int(n.ID)) {
				silent[i] = fmt.Sprintf("broker %d at %s", n.ID, net.JoinHostPort(n.Host, strconv.Itoa(n.Port)))
			}
		})
	}
	asked.Wait()
	if silent = slices.DeleteFunc(silent, func(name string) bool { return name == "" }); len(silent) == 0 {
		return len(cluster.Brokers), nil
	}
	slices.Sort(silent)
	return len(cluster.Brokers), &kafkasync.Fault{
		Class: kafkasync.Wait, Unreachable: true,
		What: fmt.Sprintf("Kafka at %s is partly unreachable: no response from %s", s.cfg.brokers(), strings.Join(silent, ", ")),
		Fix:  "allow the connection through the firewall, or correct advertised.listeners on the unreachable brokers",
	}
}

// answers reports whether a certain broker answers. It asks for one of its settings, because only that broker knows them. A refusal is an
// answer too.
func (s *Sink) answers(ctx context.Context, broker int) bool {
	setting := ck.ConfigResource{Type: ck.ResourceBroker, Name: strconv.Itoa(broker), Config: []ck.ConfigEntry{{Name: "message.max.bytes"}}}
	_, err := s.admin.DescribeConfigs(ctx, []ck.ConfigResource{setting}, requestTimeout(ctx))
	return err == nil || ctx.Err() == nil && !isTransient(err)
}

// tryLogin finds out whether the admin client gets no answer because the password is not valid any more. Its requests only time out
// then, and the producer reports nothing as long as it has its connections from before.
func (s *Sink) tryLogin(ctx context.Context) {
	lastError := s.window.getLastError()
	unanswered := errors.Is(lastError, context.DeadlineExceeded) || rdkafka.IsCode(lastError, ck.ErrTimedOut)
	if !unanswered || s.window.acked.Load() == 0 || s.cfg.Properties["sasl.username"] == "" && s.cfg.Token == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, metadataTry)
	defer cancel()
	var fault *kafkasync.Fault
	if errors.As(Reach(ctx, s.cfg), &fault) && rdkafka.IsLoginRefused(fault) {
		s.window.setLastError(fault.Err)
	}
}

// clusterIDTry is the timeout of one call in answered.
const clusterIDTry = 500 * time.Millisecond

// answered returns nil once a broker has answered the sink's admin client, now or earlier. The client asks each broker that it connects to
// for the brokers, and for no topic: all topics of a large cluster would take too long.
func (s *Sink) answered(ctx context.Context, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	// rd_kafka_clusterid looks for the id, drops its lock, and only then waits for new metadata. If the response arrives in between, the
	// call sleeps for its whole timeout. So each call gets only a part of the time.
	for {
		try, end := context.WithTimeout(ctx, clusterIDTry)
		_, err := s.admin.ClusterID(try)
		end()
		switch {
		case err == nil:
			return nil
		case ctx.Err() != nil || !errors.Is(err, context.DeadlineExceeded):
			return fmt.Errorf("waiting for a response from Kafka: %w", err)
		}
	}
}

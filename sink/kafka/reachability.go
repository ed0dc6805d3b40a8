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
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// CheckBrokersReachable returns nil if every broker in the cluster accepts a new connection and
// responds before ctx ends. Publishing needs all of them, because any may lead a partition. If none
// responds, CheckBrokersReachable returns the Fault that Publish would pass to Notify.
func CheckBrokersReachable(ctx context.Context, cfg Config) error {
	// The Fault is built from the producer's errors, so the producer must connect eagerly.
	properties := map[string]string{"enable.sparse.connections": "false"}
	maps.Copy(properties, cfg.Properties)
	cfg.Properties = properties

	s, err := Open(ctx, cfg, Options{})
	if err != nil {
		return err
	}
	// Close may block on a silent broker, so run it in the background. It always returns nil.
	defer func() { go func() { _ = s.Close() }() }()

	limit := metadataTimeout
	if until, ok := ctx.Deadline(); ok {
		limit = max(time.Millisecond, time.Until(until))
	}
	_, err = s.contactAllBrokers(ctx, limit)
	return err
}

// contactAllBrokers contacts all brokers and returns their number, or 0 if none responded. The
// error is a Fault.
func (s *Sink) contactAllBrokers(ctx context.Context, limit time.Duration) (brokers int, err error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()

	var cluster *ck.Metadata
	// Wait for a broker first, because GetMetadata cannot be cancelled.
	if err = s.awaitBroker(ctx, limit); err == nil {
		until, _ := ctx.Deadline()
		// Use a metadata request, because any broker can answer it. DescribeCluster would wait for
		// one particular broker. The request names a topic, which need not exist, so that the
		// broker does not list all topics.
		cluster, err = s.admin.GetMetadata(new("__consumer_offsets"), false, max(1, int(time.Until(until).Milliseconds())))
	}
	if err != nil || len(cluster.Brokers) == 0 {
		if s.window.getLastError() == nil {
			if err == nil || errors.Is(err, context.DeadlineExceeded) {
				err = ck.NewError(ck.ErrTimedOut, "no response", false)
			}
			s.window.setLastError(err)
		}
		return 0, s.noResponseFault(limit)
	}

	silent := slicesx.MapConcurrently(cluster.Brokers, func(n ck.BrokerMetadata) string {
		if s.brokerResponds(ctx, int(n.ID)) {
			return ""
		}
		return fmt.Sprintf("broker %d at %s", n.ID, net.JoinHostPort(n.Host, strconv.Itoa(n.Port)))
	})

	silent = slicesx.Without(silent, "")
	if len(silent) == 0 {
		return len(cluster.Brokers), nil
	}

	slices.Sort(silent)
	return len(cluster.Brokers), &kafkasync.Fault{
		Class:       kafkasync.Wait,
		Unreachable: true,
		What:        fmt.Sprintf("Kafka at %s is partly unreachable: no response from %s", s.cfg.bootstrapServers(), strings.Join(silent, ", ")),
		Fix:         "allow the connection through the firewall, or correct advertised.listeners on the unreachable brokers",
	}
}

// brokerResponds reports whether a particular broker responds. It requests one of the broker's
// settings, which only that broker can answer. An error response counts too. The broker ignores the
// second name, which makes the request larger than a packet: some paths drop only full packets.
func (s *Sink) brokerResponds(ctx context.Context, broker int) bool {
	setting := ck.ConfigResource{Type: ck.ResourceBroker, Name: strconv.Itoa(broker), Config: []ck.ConfigEntry{
		{Name: "message.max.bytes"}, {Name: strings.Repeat("x", 10_000)},
	}}
	_, err := s.admin.DescribeConfigs(ctx, []ck.ConfigResource{setting}, rdkafka.TimeoutOption(ctx))
	return err == nil || ctx.Err() == nil && !isTransient(err)
}

// probeCredentials opens new connections to find out whether invalid credentials are the cause of
// the admin client's timeouts. The existing clients do not reveal that: the admin client reports
// only timeouts, and the producer reports nothing while its connections stay open.
func (s *Sink) probeCredentials(ctx context.Context) {
	unanswered := isTimeout(s.window.getLastError())
	if !unanswered || s.window.acked.Load() == 0 || s.cfg.Properties["sasl.username"] == "" && s.cfg.Token == nil {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, metadataTimeout)
	defer cancel()
	var fault *kafkasync.Fault
	if errors.As(CheckBrokersReachable(ctx, s.cfg), &fault) && rdkafka.IsAuthFailure(fault) {
		s.window.setLastError(fault.Err)
	}
}

// clusterIDTimeout is the timeout of each call in awaitClusterID.
const clusterIDTimeout = 500 * time.Millisecond

// awaitBroker returns nil once any broker has responded to the admin client, now or earlier. On
// connecting, the client requests the broker list without topics; listing all topics of a large
// cluster would take too long.
func (s *Sink) awaitBroker(ctx context.Context, limit time.Duration) error {
	_, err := awaitClusterID(ctx, s.admin.Admin, limit)
	return err
}

// FetchClusterID returns the ID of the cluster that a new client reaches.
func FetchClusterID(ctx context.Context, cfg Config) (string, error) {
	admin, err := cfg.openAdmin()
	if err != nil {
		return "", err
	}
	defer rdkafka.CloseWithTimeout(admin.Close)
	return awaitClusterID(ctx, admin, maxAdminTimeout)
}

func awaitClusterID(ctx context.Context, admin *rdkafka.Admin, limit time.Duration) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()

	// rd_kafka_clusterid checks for the ID, releases its lock, and only then waits for new
	// metadata. If the response arrives in between, the call sleeps for its whole timeout, so use
	// several short calls.
	for {
		try, end := context.WithTimeout(ctx, clusterIDTimeout)
		id, err := admin.ClusterID(try)
		end()
		switch {
		case err == nil:
			return id, nil
		case ctx.Err() != nil || !errors.Is(err, context.DeadlineExceeded):
			return "", fmt.Errorf("waiting for a response from Kafka: %w", err)
		}
	}
}

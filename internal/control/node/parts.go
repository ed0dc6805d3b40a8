package node

import (
	"cmp"
	"context"
	"log/slog"
	"net"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/delayer"
	"github.com/kafkasync/kafkasync/internal/control/admin"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/consumerops"
	"github.com/kafkasync/kafkasync/internal/control/database"
	"github.com/kafkasync/kafkasync/internal/control/installation"
	"github.com/kafkasync/kafkasync/internal/control/leader"
	"github.com/kafkasync/kafkasync/internal/control/status"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/kafka/scan"
	"github.com/kafkasync/kafkasync/internal/lib/machine"
	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/sink"
	"github.com/kafkasync/kafkasync/sink/kafka"
	"github.com/kafkasync/kafkasync/source"
)

// Dependencies holds a node's external dependencies and its timing. Tests replace them.
type Dependencies struct {
	// NewSource returns the source of a pipeline, as database.New does.
	NewSource func(cfg *config.Config, p config.Pipeline, sel source.Selector, skips bool, log *slog.Logger) (database.Source, error)
	// OpenSink opens the sink of a pipeline.
	OpenSink   func(ctx context.Context, o kafka.Options, status *pipeline.Status) (sink.Sink, error)
	NewDelayer func(delayer.Config) (*delayer.Delayer, error)
	ReachKafka func(ctx context.Context) error
	// KafkaClusterID returns the ID of the cluster that a new client reaches. It may be nil.
	KafkaClusterID func(context.Context) (string, error)
	// RefuseUnknownGroup is kafka.RefuseUnknownGroup. It may be nil.
	RefuseUnknownGroup func(ctx context.Context, name string) *kafkasync.Fault
	// FindReaders is kafka.FindReaders. It is nil with the embedded broker.
	FindReaders func(ctx context.Context, topics []string) (map[string][]string, error)
	// Records serves the ownership of the name and the topics. It is nil with the embedded broker.
	Records installation.Kafka

	// ListenHTTP opens the listener of the HTTP server. If it is nil, the node listens on the
	// address in the http.listen setting.
	ListenHTTP  func(ctx context.Context) (net.Listener, error)
	Groups      status.Groups
	Topics      scan.Trimmer
	StoreGroups leader.Groups
	Consumers   admin.Consumers // may be nil
	Raft        raftstate.Config
	Timing      Timing

	// Broker is the embedded broker, which loses its messages when the node stops. If Broker is
	// set, the shutdown waits for the stores to apply all messages, so that they need no repair
	// after the restart. It is nil with an external Kafka, and with 'run --ephemeral', where no
	// state survives a restart.
	Broker Broker
	// Drained should stop the child process that runs the stores. It is called during shutdown,
	// once the stores have applied the broker's remaining messages or have run out of time. The
	// node answers the child's requests until Drained returns. Drained is set only if Broker is
	// set.
	Drained func()

	// CheckMachine reports a full disk, or a lack of file descriptors. It may be nil.
	CheckMachine func() *kafkasync.Fault
	// PendingConfig returns the edits of the config file that are not in effect. It may be nil.
	PendingConfig func() []kafkasync.Fault
	// DroppedLogLines counts the lines that the log has lost. It may be nil.
	DroppedLogLines func() uint64
	// Reload reads the config file again. It may be nil.
	Reload func(context.Context, api.Reload) (api.Result, error)
}

// ProductionDependencies returns the real database, Kafka and Raft dependencies for cfg.
func ProductionDependencies(cfg *config.Config) Dependencies {
	deps := Dependencies{
		NewSource:  database.New,
		NewDelayer: delayer.New,
		OpenSink: func(ctx context.Context, o kafka.Options, status *pipeline.Status) (sink.Sink, error) {
			return openSink(ctx, cfg.Kafka, o, status)
		},
		ReachKafka: func(ctx context.Context) error { return kafka.CheckBrokersReachable(ctx, cfg.Kafka) },
		RefuseUnknownGroup: func(ctx context.Context, name string) *kafkasync.Fault {
			return kafka.RefuseUnknownGroup(ctx, cfg.Kafka, name)
		},
		Groups:      kafka.NewGroups(cfg.Kafka),
		Topics:      &scan.Kafka{Brokers: cfg.Kafka.Brokers, Properties: cfg.Kafka.Properties, Token: cfg.Kafka.Token, Group: cfg.Name},
		StoreGroups: leader.NewKafkaGroups(cfg.Kafka, cfg.Name),
		Raft:        raftConfigOf(cfg),
		Timing:      timingOf(cfg),
	}

	dir := deps.Raft.Dir
	deps.CheckMachine = func() *kafkasync.Fault { return cmp.Or(machine.DiskFault(dir), machine.DescriptorFault()) }

	if !cfg.Embedded {
		access := consumer.Config{Brokers: cfg.Kafka.Brokers, Kafka: cfg.Kafka.Properties, Token: cfg.Kafka.Token}
		deps.Consumers = &consumerops.Commands{Kafka: access}
		deps.Records = kafka.NewRecords(cfg.Kafka, cfg.Name)
		deps.FindReaders = func(ctx context.Context, topics []string) (map[string][]string, error) {
			return kafka.FindReaders(ctx, cfg.Kafka, topics)
		}
		deps.KafkaClusterID = func(ctx context.Context) (string, error) { return kafka.FetchClusterID(ctx, cfg.Kafka) }
	}
	return deps
}

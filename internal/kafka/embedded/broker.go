// Package embedded runs the Kafka broker of `kafka: embedded`: franz-go's kfake, inside the process
// of a single node.
//
// kfake is not a durable log, so Open empties its directory and gives the broker a new ID. The new
// ID tells each store (a search index or cache) that the old messages are gone. A store that had
// handled all of them just continues; the others are repaired from the database.
//
// The broker listens on loopback with mutual TLS, because kfake panics on an unknown request before
// any authentication, and a forged message could empty an index.
package embedded

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

const (
	// segmentBytes is the size of a log segment. It is small because kfake, the library that
	// implements the broker, frees disk space only by deleting whole segments.
	segmentBytes = 4 << 20
	// minFreeBytes is the free disk space that the broker needs to start. On a full disk, the
	// broker's first write would fail and shut down the node right after startup.
	minFreeBytes = 32 << 20
	// trimsPerRetention is how many times per retention period expired messages are deleted.
	trimsPerRetention = 60
)

// Config holds the settings of a broker.
type Config struct {
	DataDir   string        // data_dir of the config file
	Retention time.Duration // minimum time that a message is kept
	Logger    *slog.Logger
}

// Broker is a running broker.
type Broker struct {
	Endpoint Endpoint
	ID       string // different at every start

	cfg     Config
	lock    *os.File
	cluster *kfake.Cluster
	client  *kgo.Client
	batches *batchCount
	failed  chan struct{} // closed after failure is set
	failure atomic.Pointer[error]
}

// Open locks and empties the broker's directory, and starts listening.
func Open(ctx context.Context, cfg Config) (*Broker, error) {
	dir, err := brokerDirPath(cfg.DataDir)
	if err != nil {
		return nil, err
	}

	b := &Broker{ID: rand.Text(), cfg: cfg, batches: newBatchCount(), failed: make(chan struct{})}
	if b.lock, err = lockDir(ctx, dir); err != nil {
		return nil, err
	}

	if err := b.start(ctx, dir); err != nil {
		b.Close()
		return nil, fmt.Errorf("starting the embedded broker: %w", err)
	}
	return b, nil
}

func (b *Broker) start(ctx context.Context, dir string) error {
	run := filepath.Join(dir, runDir)
	if err := os.RemoveAll(run); err != nil {
		return err
	}
	if err := requireFreeDiskSpace(dir); err != nil {
		return err
	}
	if err := os.Mkdir(run, 0o700); err != nil {
		return err
	}

	mutual, err := setUpSelfSignedTLS(run)
	if err != nil {
		return err
	}

	b.cluster, err = kfake.NewCluster(
		kfake.NumBrokers(1), kfake.ClusterID(b.ID), kfake.DataDir(filepath.Join(run, "log")),
		kfake.BrokerConfigs(map[string]string{"log.segment.bytes": strconv.Itoa(segmentBytes)}),
		kfake.WithLogger(logger{b}),
		kfake.ListenFn(func(network, address string) (net.Listener, error) {
			l, err := new(net.ListenConfig).Listen(ctx, network, address)
			return listener{tls.NewListener(l, mutual), b}, err
		}),
	)
	if err != nil {
		return err
	}

	address := b.cluster.ListenAddrs()[0]
	if b.client, err = kgo.NewClient(kgo.SeedBrokers(address), kgo.DialTLSConfig(clientTLSConfig(mutual))); err != nil {
		return err
	}

	b.Endpoint = newTLSEndpoint(run, address)
	return os.WriteFile(filepath.Join(run, addressFile), []byte(address), 0o600)
}

func clientTLSConfig(server *tls.Config) *tls.Config {
	return &tls.Config{Certificates: server.Certificates, RootCAs: server.ClientCAs, MinVersion: tls.VersionTLS12}
}

func requireFreeDiskSpace(dir string) error {
	var fs syscall.Statfs_t
	if err := syscall.Statfs(dir, &fs); err != nil {
		return fmt.Errorf("reading the free space of %s: %w", dir, err)
	}

	// Some file systems report no blocks at all.
	if free := fs.Bavail * uint64(fs.Bsize); fs.Blocks > 0 && free < minFreeBytes {
		return &kafkasync.Fault{
			Class: kafkasync.Stop,
			What: fmt.Sprintf("the file system of %s has only %d MiB free, but the embedded broker needs %d MiB",
				dir, free>>20, minFreeBytes>>20),
			Fix: "free disk space, or move data_dir to a larger disk",
		}
	}
	return nil
}

// Run deletes expired messages until ctx ends. It returns an error as soon as the broker fails, and
// the node must then exit. Otherwise a producer would retry the failed write, and kfake would
// mistake the retry for a duplicate and acknowledge it.
func (b *Broker) Run(ctx context.Context) error {
	tick := time.NewTicker(b.cfg.Retention / trimsPerRetention)
	defer tick.Stop()

	r := newRetention(b.cfg.Retention)
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-b.failed:
			return &kafkasync.Fault{
				Class: kafkasync.Stop,
				What:  "the embedded broker has failed",
				Err:   b.Err(),
				Fix:   "check the disk that holds data_dir, and restart the node; the restart repairs the stores",
			}
		case now := <-tick.C:
			if err := b.deleteExpired(ctx, r, now); err != nil && ctx.Err() == nil {
				b.cfg.Logger.WarnContext(ctx, "the embedded broker cannot delete expired messages", "err", err)
			}
		}
	}
}

// Close stops the broker, deletes its messages and credentials, and releases the lock. Run must
// have returned.
func (b *Broker) Close() {
	if b.client != nil {
		b.client.Close()
	}
	if b.cluster != nil {
		b.cluster.Close()
	}
	// Ignore the error: the next Open retries the deletion and reports a failure.
	_ = os.RemoveAll(filepath.Join(filepath.Dir(b.lock.Name()), runDir))
	_ = b.lock.Close() // nothing was written
}

func (b *Broker) fail(err error) {
	if b.failure.CompareAndSwap(nil, &err) {
		close(b.failed)
	}
}

// Err returns the broker's first fatal error, or nil.
func (b *Broker) Err() error {
	if err := b.failure.Load(); err != nil {
		return *err
	}
	return nil
}

// HasUnreadMessages reports whether a topic has messages after a consumer group's committed
// offsets.
func (b *Broker) HasUnreadMessages(group, topic string) bool {
	committed := b.committedOffsets(group)
	for _, info := range b.cluster.PartitionInfos(topic) {
		if committed[partition{topic, info.Partition}] < info.HighWatermark {
			return true
		}
	}
	return false
}

// lockDir takes the exclusive lock of the broker's directory. It retries briefly, because
// isDirLocked may hold a shared lock for a moment.
func lockDir(ctx context.Context, dir string) (*os.File, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("creating the directory of the embedded broker: %w", err)
	}

	f, err := os.OpenFile(filepath.Join(dir, lockFile), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, fmt.Errorf("locking the directory of the embedded broker: %w", err)
	}

	for tries := 1; ; tries++ {
		err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
		if err == nil {
			return f, nil
		}
		if tries == 10 || !wait.For(ctx, 50*time.Millisecond) {
			_ = f.Close() // nothing was written
			return nil, &kafkasync.Fault{
				Class: kafkasync.Stop,
				What:  "another process is using " + dir,
				Fix:   "stop that process, or set data_dir to a different directory",
				Err:   err,
			}
		}
	}
}

// logger reports kfake's write errors as fatal errors of the broker, because kfake only logs them.
type logger struct{ broker *Broker }

func (l logger) Logf(level kfake.LogLevel, format string, args ...any) {
	if level > kfake.LogLevelWarn {
		return
	}

	text := fmt.Sprintf(format, args...)
	for _, arg := range args {
		if err, ok := arg.(error); ok && errors.As(err, new(syscall.Errno)) {
			l.broker.fail(errors.New(text))
			return
		}
	}

	l.broker.cfg.Logger.Debug("embedded broker", "text", strings.TrimSpace(text))
}

// listener reports an Accept error as a fatal error of the broker. Otherwise kfake would silently
// stop listening.
type listener struct {
	net.Listener

	broker *Broker
}

func (l listener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err == nil {
		return &pacedConn{Conn: conn, batches: l.broker.batches}, nil
	}
	if !errors.Is(err, net.ErrClosed) {
		l.broker.fail(err)
	}
	return nil, err
}

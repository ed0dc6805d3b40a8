// Package redstream appends the messages of a table to streams in Redis 6.2 or later, as the Ruby
// gem redstream does, so that the gem's consumers read them. All keys begin with "redstream:", or
// with "NAMESPACE:redstream:":
//
//	stream:NAME               an entry per message, with the single field payload; with shards,
//	                          NAME-0, NAME-1 and so on
//	offset:NAME:CONSUMER      the last entry that a consumer has processed; the gem writes it
//	kafkasync:fill:NAME       hash: the name and owner of the latest initial load or reindex, and
//	                          the counters described below
//	kafkasync:truncated:NAME  exists for a day after a truncate
//
// Redis may lose writes that it has acknowledged, in a crash or a failover. Each write therefore
// increments its process's counter in the hash. A process that reads a lower count than Redis last
// returned has detected a loss, however small. A process forgets its count when it restarts, so
// the hash has one more counter (mark), which is raised periodically and also kept in Raft.
package redstream

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha1"
	"encoding/binary"
	"fmt"
	"io"
	"strconv"

	"github.com/kafkasync/kafkasync/internal/lib/tlsclient"
	"github.com/kafkasync/kafkasync/internal/store/redis"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// Config holds the settings under stores[].redstream in the configuration file.
type Config struct {
	URL, Password, CA string // as in redis.Config
	Client            tlsclient.Certificate

	Namespace string   // the gem's Redstream.namespace; "": none
	Stream    string   // the gem's stream_name, without a shard number
	Shards    int      // 0: one stream, without a shard number
	Consumers []string // an entry is deleted once all of these have processed it
	MaxLength int      // a stream of this length blocks writes; 0: a million
}

// MaxShards bounds Config.Shards, because each write passes all stream keys to its script.
const MaxShards = 1024

// defaultMaxLength is the default Config.MaxLength: about 26 MB if the entries hold numeric ids.
const defaultMaxLength = 1_000_000

// streams appends a table's messages to Redis streams. It implements the interfaces in
// target.Target.
type streams struct {
	cfg     Config
	server  *redis.Server
	prefix  string
	names   []string // of the streams, by shard
	keys    []string // the KEYS of each script: the generation hash, then the streams
	process string   // the hash field that counts this process's writes

	// scriptLock lets this process run only one script at a time, and guards the fields below. Each
	// write increments a counter in Redis, and a count that is too low reveals a lost write. With
	// two concurrent writes, the second one's increment could hide the loss of the first.
	scriptLock chan struct{}
	generation string // the initial load or reindex that the count below belongs to
	writes     int64  // the last write count that Redis returned
}

var _ io.Closer = (*streams)(nil)

// New returns the target without connecting. Its Writer is an io.Closer, which closes the
// connections.
func New(cfg Config) (target.Target, error) {
	if cfg.Stream == "" || len(cfg.Consumers) == 0 || cfg.Shards < 0 || cfg.Shards > MaxShards {
		return target.Target{}, fmt.Errorf("the redstream target must set stream and consumers, and may have at most %d shards", MaxShards)
	}
	cfg.MaxLength = cmp.Or(cfg.MaxLength, defaultMaxLength)

	server, err := redis.NewServer(redis.Config{
		URL:      cfg.URL,
		Password: cfg.Password,
		CA:       cfg.CA,
		Client:   cfg.Client,
		Prefix:   cfg.keyPrefix(),
	})
	if err != nil {
		return target.Target{}, err
	}

	s := &streams{
		cfg:        cfg,
		server:     server,
		prefix:     cfg.keyPrefix(),
		names:      cfg.streamNames(),
		keys:       cfg.Keys(),
		process:    "writes:" + rand.Text()[:10],
		scriptLock: make(chan struct{}, 1),
	}
	return target.Target{Writer: s, Marker: s, Owners: s.server.OwnerRegistry(s.keys[0]), Queue: s}, nil
}

func (c *Config) keyPrefix() string {
	if c.Namespace == "" {
		return "redstream:"
	}
	return c.Namespace + ":redstream:"
}

// Keys returns the key of the generation hash, followed by the keys of the streams.
func (c *Config) Keys() []string {
	keys := []string{c.keyPrefix() + "kafkasync:fill:" + c.Stream}
	for _, name := range c.streamNames() {
		keys = append(keys, c.streamKey(name))
	}
	return keys
}

func (c *Config) streamKey(name string) string { return c.keyPrefix() + "stream:" + name }

// streamNames returns the names of the streams, by shard.
func (c *Config) streamNames() []string {
	if c.Shards == 0 {
		return []string{c.Stream}
	}
	names := make([]string, c.Shards)
	for i := range names {
		names[i] = c.Stream + "-" + strconv.Itoa(i)
	}
	return names
}

// shardOf returns the shard of a row: the first four hex digits of the SHA-1 of its id, modulo the
// number of shards. This is the formula in the README of the Ruby gem redstream.
func (s *streams) shardOf(id string) int {
	if len(s.names) == 1 {
		return 0
	}
	sum := sha1.Sum([]byte(id))
	return int(binary.BigEndian.Uint16(sum[:])) % len(s.names)
}

func (s *streams) truncateWarningKey() string {
	return s.prefix + "kafkasync:truncated:" + s.cfg.Stream
}

// TryWrite implements target.Writer. Redis accepts any entry, so it only checks that the server is
// usable.
func (s *streams) TryWrite(ctx context.Context, _ target.Document) error {
	return s.server.CheckUsable(ctx)
}

// Reconnect implements target.DataLossDetector.
func (s *streams) Reconnect() { s.server.Reconnect() }

// Close closes the connections.
func (s *streams) Close() error {
	return s.server.WrapWithRemedy("closing the connections to", s.server.Close())
}

// Package redis keeps the documents of a store in Redis 6.2 or later.
//
// A document is plain JSON at the key PREFIX + ID, so an application reads it with GET. The store's
// metadata keys begin with the same prefix. One ACL pattern therefore matches all keys, and anyone
// who deletes all keys with the prefix also deletes the metadata, which is how the store notices
// the loss. The metadata keys are:
//
//	PREFIXkafkasync:fill        hash: the name and owner of the latest initial load or reindex,
//	                            two counters that reveal lost data (mark and writes), the
//	                            lowest version that may still be written (floor), and the
//	                            server's count of evicted keys (evictions)
//	PREFIXkafkasync:versions    sorted set: each document's ID, with its version as the score
//	PREFIXkafkasync:deleted:ID  the version of a document that was deleted within the last hour
//	PREFIXkafkasync:pending     set: the IDs of the documents that still need an embedding
//
// One script updates a document and these keys atomically. Redis Cluster cannot run it, because the
// keys are in different slots.
package redis

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/internal/lib/redial"
	"github.com/kafkasync/kafkasync/internal/lib/renewed"
	"github.com/kafkasync/kafkasync/internal/lib/tlsclient"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// Config holds the settings under stores[].redis in the configuration file.
type Config struct {
	URL      string // redis://user@host:6379/0, or rediss:// for TLS
	Password string // overrides the password in URL
	Prefix   string // begins every key, such as "products:"
	CA       string // file with additional trusted CA certificates; optional

	Client tlsclient.Certificate // optional
}

const (
	// metadataKeyPrefix follows Config.Prefix in the store's metadata keys, as in
	// products:kafkasync:versions.
	metadataKeyPrefix = "kafkasync:"
	// connections is the pool size per store and process. Redis runs one script at a time, so more
	// would not be faster.
	connections = target.Writers
	// timeout bounds sending a command, and waiting for its reply.
	timeout = 10 * time.Second
)

// disableLogging stops the library from printing errors that it also returns.
var disableLogging = sync.OnceFunc(logging.Disable) //nolint:gochecknoglobals // a global logger

// keyspace reads and writes a store's documents in Redis. It implements the interfaces in
// target.Target.
type keyspace struct {
	client *goredis.Client
	epochs *redial.Epoch
	prefix string

	writeCounter writeCounter
	lost         lostKeys
}

// The store finds these optional interfaces by type assertion.
var _ interface {
	io.Closer
	target.VectorReader
	target.LossCounter
	target.SharedKeyspace
} = (*keyspace)(nil)

// New returns the target without connecting. Its Writer is an io.Closer, which closes the
// connections.
func New(cfg Config) (target.Target, error) {
	if cfg.Prefix == "" {
		return target.Target{}, errors.New(`the redis target has no prefix: set a key prefix, such as "products:"`)
	}
	options, err := clientOptions(cfg)
	if err != nil {
		return target.Target{}, err
	}

	disableLogging()
	epochs := &redial.Epoch{}
	t := &keyspace{client: newClient(options, epochs), epochs: epochs, prefix: cfg.Prefix}
	return target.Target{
		Writer:        t,
		Marker:        t,
		Owners:        ownerRegistry{t, t.metadataHashKey()},
		Reader:        t,
		ReadBatchSize: readBatchSize,
	}, nil
}

func clientOptions(cfg Config) (*goredis.Options, error) {
	// The parsers' errors are omitted, because they repeat the URL, which may contain a password.
	u, err := url.Parse(cfg.URL)
	var options *goredis.Options
	if err == nil {
		options, err = goredis.ParseURL(cfg.URL)
	}
	if err != nil || u.Hostname() == "" || u.RawQuery != "" {
		return nil, errors.New("the url of the redis target is invalid: expected redis://[USER@]HOST:PORT[/DATABASE], or rediss:// for TLS")
	}

	secure := options.TLSConfig != nil
	if !secure && cfg.CA != "" {
		return nil, errors.New("the redis target sets ca, but its url does not use TLS: use rediss://")
	}
	trusted, err := tlsclient.NewConfig(cfg.CA, cfg.Client, secure)
	if err != nil {
		return nil, err
	}
	if secure {
		trusted.ServerName = u.Hostname()
		options.TLSConfig = trusted
	}

	user := options.Username
	password := renewed.Secret(cmp.Or(cfg.Password, options.Password))
	options.CredentialsProvider = func() (string, string) { return user, password() }

	options.PoolSize = connections
	options.ReadTimeout = timeout
	options.WriteTimeout = timeout
	options.ContextTimeoutEnabled = true

	// The store retries, and reports the error.
	options.MaxRetries = -1
	options.DialerRetries = 1

	// These avoid extra commands.
	options.Protocol = 2
	options.DisableIdentity = true
	return options, nil
}

// Reconnect implements target.DataLossDetector.
func (k *keyspace) Reconnect() { k.epochs.Reconnect() }

// Close closes the connections.
func (k *keyspace) Close() error {
	if err := k.client.Close(); err != nil {
		return fmt.Errorf("closing the connections to Redis: %w", err)
	}
	return nil
}

func (k *keyspace) metadataHashKey() string { return k.prefix + metadataKeyPrefix + "fill" }
func (k *keyspace) versionsKey() string     { return k.prefix + metadataKeyPrefix + "versions" }

// TryWrite implements target.Writer. Redis accepts any document, so it checks the key, the
// privileges, and that Redis does not evict documents.
func (k *keyspace) TryWrite(ctx context.Context, doc target.Document) error {
	if err := checkIDNotReserved(doc.ID); err != nil {
		return err
	}
	if _, err := k.checkSettings(ctx); err != nil {
		return err
	}
	keys := []string{k.prefix + metadataKeyPrefix + "try", k.metadataHashKey(), k.versionsKey()}
	return k.wrapWithRemedy("testing write access to", k.client.Eval(ctx, testWriteScript, keys).Err())
}

func checkIDNotReserved(id string) error {
	if strings.HasPrefix(id, metadataKeyPrefix) {
		return fmt.Errorf("the document's id begins with %q, which is reserved for the store's version keys", metadataKeyPrefix)
	}
	return nil
}

// wrapWithRemedy wraps a client error with the operation and a suggested remedy for the operator.
// It returns nil for nil.
func (k *keyspace) wrapWithRemedy(doing string, err error) error {
	if err == nil {
		return nil
	}

	doing += " Redis at " + k.client.Options().Addr
	fault := &kafkasync.Fault{
		Class:     kafkasync.Wait,
		What:      doing,
		Operation: doing,
		Cause:     err.Error(),
		Err:       err,
	}

	// Before Redis 7, an error inside a script has its code in the middle of the message.
	contains := func(words ...string) bool {
		return slices.ContainsFunc(words, func(word string) bool { return strings.Contains(err.Error(), word) })
	}
	switch advice := tlsclient.Advice(err, k.client.Options().TLSConfig != nil, "rediss"); {
	case isNetworkError(err): // no OutageError, because a large request can time out
		return fmt.Errorf("%s: %w", doing, &kafkasync.Fault{
			Class:       kafkasync.Wait,
			Kind:        faultkind.TargetUnreachable,
			What:        "Redis at " + k.client.Options().Addr + " does not respond",
			Err:         err,
			Unreachable: true,
			Fix:         cmp.Or(advice, "start Redis, or correct the store's url in the config file"),
		})
	case advice != "":
		fault.Fix = advice
	case contains("NOAUTH", "WRONGPASS", "ERR AUTH"):
		fault.Fix = "correct the store's password, or the user name in its url, in the config file"
	case contains("NOPERM", "The user executing the script", "ACL failure in script"):
		// Deny FLUSHALL, FLUSHDB and SWAPDB explicitly, because a key pattern does not restrict
		// them.
		fault.Fix = fmt.Sprintf("ACL SETUSER %s ~%s* +@read +@write -flushall -flushdb -swapdb +eval +info +select",
			cmp.Or(k.client.Options().Username, "default"), k.prefix)
	case contains("OOM command"):
		fault.Fix = "raise maxmemory, or free memory in Redis"
	case contains("MISCONF"):
		fault.Fix = "Redis blocks writes because it cannot save to its disk: free some space, or see its log"
	case contains("NOREPLICAS"):
		fault.Fix = "Redis blocks writes until enough replicas are connected: start them, or lower min-replicas-to-write"
	case contains("READONLY"):
		fault.Fix = "set the store's url to the address of the primary"
	case contains("unknown command"): // a Sentinel has no commands for data, and no SELECT
		fault.Fix = "if this is a Sentinel, " + fixSentinel
	case contains("CROSSSLOT", "MOVED ", "CLUSTERDOWN", "not allowed in cluster mode"):
		return k.clusterModeError(err)
	default:
		return fmt.Errorf("%s: %w", fault.What, err)
	}

	return target.OutageError{Err: fault}
}

// isNetworkError also knows the timeouts of a new connection, whose net.OpError go-redis removes,
// and of the wait for one.
func isNetworkError(err error) bool {
	return errors.As(err, new(net.Error)) || errors.Is(err, goredis.ErrPoolTimeout)
}

func (k *keyspace) clusterModeError(err error) error {
	return &kafkasync.Fault{
		Class: kafkasync.Wait,
		Err:   err,
		What:  fmt.Sprintf("Redis at %s is a Redis Cluster, which cannot update a document and its version key atomically", k.client.Options().Addr),
		Fix:   "use a Redis server without cluster mode; a primary with replicas is supported",
	}
}

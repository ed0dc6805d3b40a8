package redstream_test

import (
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/store/redstream"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// The keys and the entries in these tests are those that the Consumer of redstream 0.6.1 reads and
// writes.

func TestMain(m *testing.M) { devtest.Main(m) }

const (
	generation, newer = "20261121-103000", "20261121-103001"
	products          = "redstream:stream:products"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// streamFixture is a target with one generation, its own server, and an application's client.
type streamFixture struct {
	target.Target

	t      *testing.T
	cfg    redstream.Config
	server *devstack.Redis
	client *goredis.Client
}

func newStreamFixture(t *testing.T, cfg redstream.Config) *streamFixture {
	t.Helper()
	s := &streamFixture{t: t, cfg: cfg, server: devtest.StartDedicatedRedis(t, devstack.RedisConfig{})}
	s.cfg.URL = s.server.URL()
	s.cfg.Stream = "products"
	s.cfg.Consumers = []string{"indexer", "cacher"}

	// By default, the client retries a command after a few seconds without a reply, and Redis
	// rejects the second XADD of an id.
	s.client = goredis.NewClient(&goredis.Options{Addr: s.server.Addr(), Protocol: 2, ReadTimeout: time.Minute})
	t.Cleanup(func() { must(t, s.client.Close()) })

	s = s.otherProcess()
	must(t, s.Marker.Create(t.Context(), generation, target.Owner{}))
	return s
}

func (s *streamFixture) otherProcess() *streamFixture {
	s.t.Helper()
	other := *s
	var err error
	other.Target, err = redstream.New(s.cfg)
	must(s.t, err)
	s.t.Cleanup(func() { must(s.t, other.Writer.(io.Closer).Close()) })
	return &other
}

func (s *streamFixture) runCommand(command ...any) {
	s.t.Helper()
	must(s.t, s.client.Do(s.t.Context(), command...).Err())
}

func (s *streamFixture) write(ids ...string) error {
	var docs []target.Document
	for _, id := range ids {
		docs = append(docs, target.Document{ID: id, Version: 2, Body: []byte(`{"id":` + id + `}`)})
	}
	_, err := s.Writer.Write(s.t.Context(), generation, docs)
	return err
}

// requireEntries checks the fields of all entries of a stream.
func (s *streamFixture) requireEntries(key string, ids ...string) {
	s.t.Helper()
	entries, err := s.client.XRange(s.t.Context(), key, "-", "+").Result()
	must(s.t, err)

	var got, want []map[string]any
	for _, e := range entries {
		got = append(got, e.Values)
	}
	for _, id := range ids {
		want = append(want, map[string]any{"payload": `{"id":` + id + `}`})
	}

	if fmt.Sprint(got) != fmt.Sprint(want) {
		s.t.Fatalf("%s: got %v, want %v", key, got, want)
	}
}

// trim returns the warnings as one text.
func (s *streamFixture) trim() (text string) {
	s.t.Helper()
	warnings, err := s.Queue.Trim(s.t.Context(), generation)
	must(s.t, err)
	for _, w := range warnings {
		text += w.Error() + "\n"
	}
	return text
}

// crash kills Redis, which restarts from its last SAVE.
func (s *streamFixture) crash() {
	s.t.Helper()
	must(s.t, s.server.Kill())
	must(s.t, s.server.Start(s.t.Context()))
}

func requireContains(t *testing.T, got any, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(fmt.Sprint(got), part) {
			t.Errorf("got %q, want it to say %q", fmt.Sprint(got), part)
		}
	}
}

func requireErrLost(t *testing.T, err error) {
	t.Helper()
	if !errors.Is(err, target.ErrDataLost) {
		t.Errorf("got %v, want the loss to be noticed", err)
	}
}

func TestWrite_EntryHasOnlyPayloadField(t *testing.T) {
	tier.Set(t, tier.Integration)
	s := newStreamFixture(t, redstream.Config{})
	s.requireEntries(products)
	must(t, s.Writer.TryWrite(t.Context(), target.Document{}))
	must(t, s.write("7", "3", "7"))
	s.requireEntries(products, "7", "3", "7")
}

func TestWrite_ShardsAndKeyNamesMatchRubyRedstreamGem(t *testing.T) {
	tier.Set(t, tier.Integration)
	s := newStreamFixture(t, redstream.Config{Namespace: "my_app", Shards: 3})
	must(t, s.write("1", "2", "3", "4", "5", "42"))
	// Ruby: Digest::SHA1.hexdigest(id.to_s)[0, 4].to_i(16) % 3
	s.requireEntries("my_app:redstream:stream:products-0", "1")
	s.requireEntries("my_app:redstream:stream:products-1", "4")
	s.requireEntries("my_app:redstream:stream:products-2", "2", "3", "5", "42")

	last := s.client.XRevRangeN(t.Context(), "my_app:redstream:stream:products-2", "+", "-", 1).Val()[0].ID
	s.runCommand("MSET", "my_app:redstream:offset:products-2:indexer", last,
		"my_app:redstream:offset:products-2:cacher", last)
	s.trim()
	s.requireEntries("my_app:redstream:stream:products-1", "4")
	s.requireEntries("my_app:redstream:stream:products-2")
}

func TestTrim_DeletesOnlyEntriesThatAllConsumersProcessed(t *testing.T) {
	tier.Set(t, tier.Integration)
	s := newStreamFixture(t, redstream.Config{})
	var ids []string
	for n := range 12 {
		ids = append(ids, strconv.Itoa(n))
		s.runCommand("XADD", products, "1000-"+ids[n], "payload", `{"id":`+ids[n]+`}`)
	}

	s.runCommand("SET", "redstream:offset:products:indexer", "1000-11")
	requireContains(t, s.trim(), "consumer cacher is more than 10 minutes behind",
		"the consumer has never read this stream")
	s.requireEntries(products, ids...)

	// As a string, 1000-9 sorts after 1000-11.
	s.runCommand("SET", "redstream:offset:products:cacher", "1000-9")
	requireContains(t, s.trim(), "consumer cacher is more than 10 minutes behind")
	s.requireEntries(products, "10", "11")

	s.runCommand("SET", "redstream:offset:products:cacher", "1000-11")
	must(t, s.write("12"))
	if got := s.trim(); got != "" {
		t.Errorf("got %q, want no warning about an entry of this moment", got)
	}
	s.requireEntries(products, "12")
}

func TestWrite_AppendsNothingWhileOneStreamIsFull(t *testing.T) {
	tier.Set(t, tier.Integration)
	s := newStreamFixture(t, redstream.Config{Shards: 3, MaxLength: 2})
	must(t, s.write("2", "3"))
	last := s.client.XRevRangeN(t.Context(), products+"-2", "+", "-", 1).Val()[0].ID
	s.runCommand("SET", "redstream:offset:products-2:indexer", last)

	err := s.write("1", "5")
	requireContains(t, err, "products-2 has reached max_length: 2 entries", "consumer cacher")
	if kafkasync.ClassOf(err) != kafkasync.Wait {
		t.Errorf("got %v, want a wait", err)
	}
	s.requireEntries(products + "-0")

	s.runCommand("SET", "redstream:offset:products-2:cacher", last)
	s.runCommand("CONFIG", "SET", "maxmemory", "1") // trimming must work while Redis is out of memory
	s.trim()
	requireContains(t, s.write("1", "5"), "raise maxmemory")
	s.runCommand("CONFIG", "SET", "maxmemory", "0")
	must(t, s.write("1", "5"))
	s.requireEntries(products+"-0", "1")
	s.requireEntries(products+"-2", "5")
}

func TestRedisCrash_LossOfSingleStreamEntryIsDetected(t *testing.T) {
	tier.Set(t, tier.Integration)
	s := newStreamFixture(t, redstream.Config{})
	other := s.otherProcess()
	must(t, s.write("1"))
	s.runCommand("SAVE")
	s.crash()
	must(t, s.write("2")) // nothing was lost so far

	s.crash()
	must(t, other.write("3")) // another process's writes do not hide the loss
	must(t, other.write("4"))
	_, err := s.Queue.Trim(t.Context(), generation)
	requireErrLost(t, err)
	requireErrLost(t, s.write("5"))

	must(t, other.Marker.Create(t.Context(), newer, target.Owner{}))
	_, err = s.Writer.Write(t.Context(), newer, []target.Document{{ID: "6", Body: []byte(`{"id":6}`)}})
	must(t, err)
	const superseded = "belongs to a newer reindex (fill " + newer
	requireContains(t, s.write("7"), superseded)
	requireContains(t, s.Marker.Create(t.Context(), generation, target.Owner{}), superseded)
	s.requireEntries(products, "1", "3", "4", "6")
}

func TestRedisDataLoss_IsDetectedByNewlyStartedProcess(t *testing.T) {
	tier.Set(t, tier.Integration)
	for name, lose := range map[string]func(*streamFixture){
		"an old snapshot":  (*streamFixture).crash,
		"a deleted stream": func(s *streamFixture) { s.runCommand("DEL", products+"-1") },
		"FLUSHALL":         func(s *streamFixture) { s.runCommand("FLUSHALL") },
	} {
		t.Run(name, func(t *testing.T) {
			s := newStreamFixture(t, redstream.Config{Shards: 2})
			s.runCommand("SAVE")
			must(t, s.Marker.CheckAndRaiseDataLossCounter(t.Context(), generation, 0, 1))
			must(t, s.Marker.Create(t.Context(), generation, target.Owner{})) // a repeat changes nothing
			must(t, s.Marker.CheckAndRaiseDataLossCounter(t.Context(), generation, 1, 1))

			lose(s)
			s = s.otherProcess()
			requireErrLost(t, s.Marker.CheckAndRaiseDataLossCounter(t.Context(), generation, 1, 1))

			must(t, s.Marker.Create(t.Context(), newer, target.Owner{}))
			must(t, s.Marker.CheckAndRaiseDataLossCounter(t.Context(), newer, 0, 1))
		})
	}
}

func TestTrim_WarnsIfTableWasTruncated(t *testing.T) {
	tier.Set(t, tier.Integration)
	s := newStreamFixture(t, redstream.Config{})
	must(t, s.write("1"))
	must(t, s.Writer.DeleteBelowVersion(t.Context(), generation, 9))
	s.requireEntries(products, "1")
	requireContains(t, s.otherProcess().trim(), "the store's table was truncated")
	if ttl := s.client.TTL(t.Context(), "redstream:kafkasync:truncated:products").Val(); ttl <= 0 {
		t.Errorf("got %s, want the warning to end", ttl)
	}

	s.runCommand("SET", "redstream:lock:trimmer:products", "8f14e45f")
	requireContains(t, s.trim(), "a Redstream::Trimmer is running")
}

func TestACL_SuggestedPrivilegesSuffice(t *testing.T) {
	tier.Set(t, tier.Integration)
	s := newStreamFixture(t, redstream.Config{})
	s.runCommand("ACL", "SETUSER", "sync", "on", ">secret", "+info")
	s.cfg.URL = strings.Replace(s.cfg.URL, "//", "//sync@", 1)
	s.cfg.Password = "secret"
	s.cfg.Namespace = "app"
	s = s.otherProcess()

	_, fault := kafkasync.FaultOf(s.Writer.TryWrite(t.Context(), target.Document{}))
	var command []any
	for word := range strings.FieldsSeq(fault.Fix) {
		command = append(command, word)
	}
	s.runCommand(command...)

	must(t, errors.Join(
		s.Writer.TryWrite(t.Context(), target.Document{}),
		s.Marker.Create(t.Context(), generation, target.Owner{}),
		s.write("1"),
		s.Writer.DeleteBelowVersion(t.Context(), generation, 9),
	))
	s.runCommand("MSET", "app:redstream:offset:products:indexer", "1-1", "app:redstream:offset:products:cacher", "1-1")
	s.trim()
	s.requireEntries("app:"+products, "1")
}

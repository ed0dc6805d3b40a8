package redis_test

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/memtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/lib/lockout"
	"github.com/kafkasync/kafkasync/internal/lib/renewed"
	"github.com/kafkasync/kafkasync/internal/store/redis"
	"github.com/kafkasync/kafkasync/internal/store/storetest"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

func TestMain(m *testing.M) { devtest.Main(m) }

const generation = "20261121-103000"

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func open(t *testing.T, cfg redis.Config) target.Target {
	t.Helper()
	dest, err := redis.New(cfg)
	must(t, err)
	t.Cleanup(func() { must(t, dest.Writer.(io.Closer).Close()) })
	return dest
}

// newFilledTarget returns a target with the prefix p: and one generation, its own server, and an
// application's client.
func newFilledTarget(t *testing.T) (target.Target, *devstack.Redis, *goredis.Client) {
	t.Helper()
	server := devtest.StartDedicatedRedis(t, devstack.RedisConfig{})
	dest := open(t, redis.Config{URL: server.URL(), Prefix: "p:"})
	must(t, dest.Marker.Create(t.Context(), generation, target.Owner{}))
	return dest, server, clientOf(t, server)
}

func clientOf(t *testing.T, server *devstack.Redis) *goredis.Client {
	client := goredis.NewClient(&goredis.Options{Addr: server.Addr(), Protocol: 2})
	t.Cleanup(func() { must(t, client.Close()) })
	return client
}

func doc(id string, version int64) target.Document {
	return target.Document{ID: id, Version: version, Body: []byte(`{"price":9.90}`)}
}

func write(t *testing.T, dest target.Target, docs ...target.Document) error {
	_, err := dest.Writer.Write(t.Context(), generation, docs)
	return err
}

// requireFix checks that err makes the store wait, and has the given fix.
func requireFix(t *testing.T, err error, fix string) {
	t.Helper()
	if kafkasync.ClassOf(err) != kafkasync.Wait || !strings.Contains(err.Error(), "to fix: "+fix) {
		t.Fatalf("got %v, want a wait with the fix %q", err, fix)
	}
}

func TestTarget_Conformance(t *testing.T) {
	tier.Set(t, tier.Smoke)
	storetest.Run(t, func(t *testing.T) target.Target {
		dest, err := redis.New(redis.Config{URL: devtest.Redis(t).URL(), Prefix: devtest.Topic(t) + ":"})
		must(t, err)
		return dest
	})
}

func TestWrite_StoresDocumentsAsPlainJSONWithoutTTL(t *testing.T) {
	tier.Set(t, tier.Integration)
	dest, _, client := newFilledTarget(t)
	must(t, write(t, dest, doc("1", 2), target.Document{ID: "2", Version: 2}))
	must(t, dest.Writer.TryWrite(t.Context(), doc("3", 2)))

	if got := client.Get(t.Context(), "p:1").Val(); got != `{"price":9.90}` {
		t.Errorf("got %q, want the document as it was written", got)
	}
	keys := client.Keys(t.Context(), "*").Val()

	slices.Sort(keys)
	want := []string{"p:1", "p:kafkasync:deleted:2", "p:kafkasync:fill", "p:kafkasync:versions"}
	if !slices.Equal(keys, want) {
		t.Fatalf("got the keys %q, want %q", keys, want)
	}

	for _, key := range keys {
		left := client.TTL(t.Context(), key).Val()
		if (left > 0) != strings.Contains(key, "deleted") || left > time.Hour {
			t.Errorf("%s: got %s to live, want an hour at most for a delete, and no limit for the others", key, left)
		}
	}
}

func TestDeleteBelowVersion_BlocksLateOlderWrites(t *testing.T) {
	tier.Set(t, tier.Integration)
	dest, _, client := newFilledTarget(t)
	must(t, write(t, dest, doc("1", 2)))
	must(t, dest.Writer.DeleteBelowVersion(t.Context(), generation, 10))
	must(t, dest.Writer.DeleteBelowVersion(t.Context(), generation, 5))
	must(t, write(t, dest, doc("1", 9), doc("2", 9), doc("3", 10)))
	if got := client.Keys(t.Context(), "p:?").Val(); !slices.Equal(got, []string{"p:3"}) {
		t.Errorf("got %q, want only p:3", got)
	}
}

func TestWrite_RejectsReservedID(t *testing.T) {
	tier.Set(t, tier.Integration)
	dest, _, _ := newFilledTarget(t)
	rejected, err := dest.Writer.Write(t.Context(), generation, []target.Document{
		doc("1", 2), doc("kafkasync:versions", 2), {ID: "kafkasync:fill", Version: 2}, doc("2", 2),
	})
	if err != nil || len(rejected) != 1 || rejected["kafkasync:versions"] == nil {
		t.Errorf("got %v and %v, want one document rejected", rejected, err)
	}

	must(t, write(t, dest, doc("3", 2)))
	if got, err := dest.Reader.Count(t.Context(), generation); got != 3 {
		t.Errorf("got %d documents (%v), want 3", got, err)
	}
}

func TestReader_DetectsEditsByOtherPrograms(t *testing.T) {
	tier.Set(t, tier.Integration)
	dest, _, client := newFilledTarget(t)
	must(t, write(t, dest, doc("changed", 2), doc("deleted", 2)))
	must(t, client.MSet(t.Context(), "p:changed", "{}", "p:foreign", doc("", 0).Body).Err())
	must(t, client.Del(t.Context(), "p:deleted").Err())

	got, err := dest.Reader.DocumentHashes(t.Context(), generation, []string{"changed", "deleted", "foreign"})
	foreign, exists := got["foreign"]
	if err != nil || len(got) != 2 || got["changed"] != target.Hash([]byte("{}")) || !exists || foreign != 0 {
		t.Errorf("got %v and %v, want the hash of what is there now, and 0 for the foreign key", got, err)
	}

	must(t, dest.Writer.DeleteBelowVersion(t.Context(), generation, 10))
	if got := client.Keys(t.Context(), "p:[^k]*").Val(); !slices.Equal(got, []string{"p:foreign"}) {
		t.Errorf("got %q, want only the foreign key", got)
	}
}

func TestDataLossCheck_DetectsSnapshotRestoreOrFlushAll(t *testing.T) {
	tier.Set(t, tier.Integration)
	dest, server, client := newFilledTarget(t)
	ctx := t.Context()
	must(t, dest.Marker.CheckAndRaiseDataLossCounter(ctx, generation, 0, 1))
	must(t, client.Save(ctx).Err())
	must(t, dest.Marker.CheckAndRaiseDataLossCounter(ctx, generation, 1, 2))

	must(t, server.Kill())
	if err := write(t, dest, doc("1", 2)); err == nil || errors.Is(err, target.ErrDataLost) {
		t.Fatalf("while it is away: got %v, want an error that is no loss", err)
	}

	must(t, server.Start(ctx))
	if err := dest.Marker.CheckAndRaiseDataLossCounter(ctx, generation, 2, 3); !errors.Is(err, target.ErrDataLost) {
		t.Errorf("restored: got %v, want ErrDataLost", err)
	}
	must(t, dest.Marker.CheckAndRaiseDataLossCounter(ctx, generation, 1, 2))

	must(t, client.FlushAll(ctx).Err())
	for _, err := range []error{
		write(t, dest, doc("1", 2)),
		dest.Writer.DeleteBelowVersion(ctx, generation, 2),
		dest.Marker.CheckAndRaiseDataLossCounter(ctx, generation, 0, 1),
	} {
		if !errors.Is(err, target.ErrDataLost) {
			t.Errorf("flushed: got %v, want ErrDataLost", err)
		}
	}
}

func TestDataLossCheck_DetectsSingleWriteLostInRedisCrash(t *testing.T) {
	tier.Set(t, tier.Integration)
	dest, server, client := newFilledTarget(t)
	ctx := t.Context()
	restart := func() {
		must(t, server.Kill())
		must(t, server.Start(ctx))
	}

	must(t, write(t, dest, doc("1", 2)))
	must(t, client.Save(ctx).Err())
	restart()
	must(t, dest.Marker.CheckAndRaiseDataLossCounter(ctx, generation, 0, 0))

	must(t, write(t, dest, doc("2", 2)))
	restart()
	for _, err := range []error{
		dest.Marker.CheckAndRaiseDataLossCounter(ctx, generation, 0, 0),
		write(t, dest, doc("3", 2)),
	} {
		if !errors.Is(err, target.ErrDataLost) {
			t.Errorf("got %v, want ErrDataLost", err)
		}
	}

	must(t, dest.Marker.Create(ctx, generation+"0", target.Owner{}))
	must(t, dest.Marker.CheckAndRaiseDataLossCounter(ctx, generation+"0", 0, 0))
}

func TestPreflightCheck_ReportsUnusableServer(t *testing.T) {
	tier.Set(t, tier.Integration)
	dest, server, client := newFilledTarget(t)
	ctx := t.Context()

	try := func(settings ...any) error {
		must(t, client.Do(ctx, append([]any{"CONFIG", "SET"}, settings...)...).Err())
		return dest.Writer.TryWrite(ctx, target.Document{})
	}

	must(t, try("maxmemory-policy", "allkeys-lru")) // without maxmemory, nothing is evicted
	requireFix(t, try("maxmemory", "1gb"), "run CONFIG SET maxmemory-policy noeviction")
	must(t, try("maxmemory-policy", "volatile-lru"))

	must(t, write(t, dest, doc("1", 2)))
	requireFix(t, try("maxmemory", "1"), "raise maxmemory")
	requireFix(t, write(t, dest, doc("2", 2)), "raise maxmemory")
	must(t, dest.Writer.DeleteBelowVersion(ctx, generation, 3))
	must(t, try("maxmemory", "0"))

	host, port, _ := strings.Cut(devtest.Redis(t).Addr(), ":")
	must(t, client.Do(ctx, "REPLICAOF", host, port).Err())
	requireFix(t, dest.Writer.TryWrite(ctx, target.Document{}), "set the store's url to the address of the primary")

	must(t, server.Kill())
	err := open(t, redis.Config{URL: server.URL(), Prefix: "p:"}).Writer.TryWrite(ctx, target.Document{})
	if !kafkasync.Unreachable(err) {
		t.Errorf("got %v, want an unreachable server", err)
	}
}

func TestDataLossCheck_NoticesEviction(t *testing.T) {
	tier.Set(t, tier.Integration)
	dest, _, client := newFilledTarget(t)
	ctx := t.Context()
	const fix, next = "run CONFIG SET maxmemory-policy noeviction", generation + "0"

	set := func(limit, policy string) {
		must(t, client.Do(ctx, "CONFIG", "SET", "maxmemory-policy", policy, "maxmemory", limit).Err())
	}
	set("1gb", "allkeys-lru")
	requireFix(t, dest.Marker.CheckAndRaiseDataLossCounter(ctx, generation, 0, 0), fix)

	// Evict a chosen key, because the loss of the store's metadata would be noticed anyway.
	must(t, client.Do(ctx, "SET", "other", "x", "EX", 600).Err())
	set("1", "volatile-lru")
	set("1gb", "volatile-lru")
	must(t, dest.Marker.CheckAndRaiseDataLossCounter(ctx, generation, 0, 0))
	set("1gb", "allkeys-lru")
	requireFix(t, dest.Marker.CheckAndRaiseDataLossCounter(ctx, generation, 0, 0), fix)
	requireFix(t, dest.Marker.Create(ctx, next, target.Owner{}), fix)
	must(t, write(t, dest, doc("1", 2)))

	set("1gb", "noeviction")
	dest = open(t, redis.Config{URL: "redis://" + client.Options().Addr, Prefix: "p:"}) // a restart
	if err := dest.Marker.CheckAndRaiseDataLossCounter(ctx, generation, 0, 0); !errors.Is(err, target.ErrDataLost) {
		t.Errorf("got %v, want ErrDataLost", err)
	}
	must(t, dest.Marker.Create(ctx, next, target.Owner{}))
	must(t, dest.Marker.CheckAndRaiseDataLossCounter(ctx, next, 0, 0))

	// After a switchover, the replicated field holds the count of another server.
	must(t, client.HSet(ctx, "p:kafkasync:fill", "evictions", next+" other 0").Err())
	must(t, dest.Marker.CheckAndRaiseDataLossCounter(ctx, next, 0, 0))

	// The policy changes, and changes back, while the store is stopped.
	must(t, client.Do(ctx, "SET", "other", "x", "EX", 600).Err())
	set("1", "volatile-lru")
	set("1gb", "noeviction")
	if err := dest.Marker.CheckAndRaiseDataLossCounter(ctx, next, 0, 0); !errors.Is(err, target.ErrDataLost) {
		t.Errorf("got %v after evictions between two checks, want ErrDataLost", err)
	}
}

func TestTryWrite_RejectsSentinel(t *testing.T) {
	tier.Set(t, tier.Integration)
	server := devtest.StartDedicatedRedis(t, devstack.RedisConfig{Sentinel: true})
	for database, fix := range map[string]string{
		"/0": "set the store's url to an address that always leads to the primary",
		"/3": "if this is a Sentinel",
	} {
		dest := open(t, redis.Config{URL: "redis://" + server.Addr() + database, Prefix: "p:"})
		requireFix(t, dest.Writer.TryWrite(t.Context(), target.Document{}), fix)
	}
}

func TestTryWrite_RejectsRedisCluster(t *testing.T) {
	tier.Set(t, tier.Integration)
	server := devtest.StartDedicatedRedis(t, devstack.RedisConfig{Cluster: true})
	dest := open(t, redis.Config{URL: server.URL(), Prefix: "p:"})
	const fix = "use a Redis server without cluster mode"

	requireFix(t, dest.Writer.TryWrite(t.Context(), target.Document{}), fix)
	requireFix(t, dest.Marker.Create(t.Context(), generation, target.Owner{}), fix)

	withDatabase := open(t, redis.Config{URL: "redis://" + server.Addr() + "/3", Prefix: "p:"})
	requireFix(t, withDatabase.Writer.TryWrite(t.Context(), target.Document{}), fix)
}

func TestTryWrite_NamesCauseOfBlock(t *testing.T) {
	tier.Set(t, tier.Integration)
	server := devtest.StartDedicatedRedis(t, devstack.RedisConfig{Options: []string{"--min-replicas-to-write", "1"}})
	err := open(t, redis.Config{URL: server.URL(), Prefix: "p:"}).Writer.TryWrite(t.Context(), target.Document{})
	requireFix(t, err, "Redis blocks writes until enough replicas")
}

func TestACL_SuggestedPrivilegesSuffice(t *testing.T) {
	tier.Set(t, tier.Integration)
	server := devtest.StartDedicatedRedis(t, devstack.RedisConfig{})
	client := clientOf(t, server)
	must(t, client.Do(t.Context(), "ACL", "SETUSER", "sync", "on", ">secret",
		"+select", "+info", "+eval", "~p:*").Err())
	cfg := redis.Config{URL: "redis://sync@" + server.Addr() + "/3", Password: "secret", Prefix: "p:"}
	err := open(t, cfg).Writer.TryWrite(t.Context(), target.Document{})
	requireFix(t, err, "ACL SETUSER sync")

	_, fault := kafkasync.FaultOf(err)
	var command []any
	for word := range strings.FieldsSeq(fault.Fix) {
		command = append(command, word)
	}
	must(t, client.Do(t.Context(), command...).Err())

	user := goredis.NewClient(&goredis.Options{Addr: server.Addr(), Username: "sync", Password: "secret", Protocol: 2})
	defer user.Close()
	for _, command := range [][]any{{"FLUSHALL"}, {"FLUSHDB"}, {"SWAPDB", 0, 1}} {
		if err := user.Do(t.Context(), command...).Err(); err == nil || !strings.Contains(err.Error(), "NOPERM") {
			t.Errorf("%v: got %v, want NOPERM", command, err)
		}
	}

	storetest.Run(t, func(t *testing.T) target.Target {
		must(t, client.FlushAll(t.Context()).Err())
		dest, err := redis.New(cfg)
		must(t, err)
		return dest
	})
}

func TestConnect_SpacesOutWrongPasswordAndRecovers(t *testing.T) {
	tier.Set(t, tier.Targets)
	server := devtest.StartDedicatedRedis(t, devstack.RedisConfig{})
	client := clientOf(t, server)
	must(t, client.Do(t.Context(), "ACL", "SETUSER", "sync", "on", ">old", "+@all", "~*").Err())

	ctx := lockout.WithRecord(t.Context())
	cfg := redis.Config{URL: "redis://sync@" + server.Addr(), Password: "new", Prefix: "p:"}

	const stores = 30
	for range stores {
		requireFix(t, open(t, cfg).Writer.TryWrite(ctx, target.Document{}), "correct the store's password")
	}

	refused, err := client.ACLLog(t.Context(), 1).Result()
	must(t, err)
	if got := refused[0].Count; got > stores/3 {
		t.Errorf("got %d refused logins of %d stores, want most of them to repeat an earlier refusal", got, stores)
	}

	must(t, client.Do(t.Context(), "ACL", "SETUSER", "sync", ">new").Err())
	writer := open(t, cfg).Writer
	devtest.Eventually(t, time.Minute, func() string {
		if err := writer.TryWrite(ctx, target.Document{}); err != nil {
			return err.Error()
		}
		return ""
	})
}

func TestConnect_ExplainsWrongPasswordOrUnknownCA(t *testing.T) {
	tier.Set(t, tier.Integration)
	server := devtest.StartDedicatedRedis(t, devstack.RedisConfig{
		TLS:     true,
		Options: []string{"--requirepass", "secret"},
	})
	const login = "correct the store's password, or the user name"

	for _, test := range []struct{ name, url, password, ca, fix string }{
		{"a password", server.URL(), "secret", server.CA(), ""},
		{"a password in the URL", "rediss://:secret@" + server.Addr(), "", server.CA(), ""},
		{"no password", server.URL(), "", server.CA(), login},
		{"a wrong password", server.URL(), "old-secret", server.CA(), login},
		{"an unknown authority", server.URL(), "secret", "", "set the store's ca to"},
	} {
		t.Run(test.name, func(t *testing.T) {
			dest := open(t, redis.Config{URL: test.url, Password: test.password, Prefix: "p:", CA: test.ca})
			err := dest.Writer.TryWrite(t.Context(), target.Document{})
			if test.fix == "" {
				must(t, err)
				return
			}

			requireFix(t, err, test.fix)
			if strings.Contains(err.Error(), "secret") {
				t.Errorf("got %v, want no password in it", err)
			}
		})
	}
}

func TestNew_RejectsInvalidConfigWithoutLeakingPassword(t *testing.T) {
	for _, test := range []struct {
		cfg  redis.Config
		want string
	}{
		{redis.Config{URL: "redis://127.0.0.1"}, "no prefix"},
		{redis.Config{URL: "127.0.0.1:6379", Prefix: "p:"}, "expected redis://[USER@]HOST:PORT"},
		{redis.Config{URL: "redis://", Prefix: "p:"}, "expected redis://[USER@]HOST:PORT"},
		{redis.Config{URL: "redis://:secret@127.0.0.1:port", Prefix: "p:"}, "expected redis://[USER@]HOST:PORT"},
		{redis.Config{URL: "rediss://127.0.0.1?skip_verify=true", Prefix: "p:"}, "expected redis://[USER@]HOST:PORT"},
		{redis.Config{URL: "redis://127.0.0.1", Prefix: "p:", CA: "ca.pem"}, "use rediss://"},
		{redis.Config{URL: "rediss://127.0.0.1", Prefix: "p:", CA: "missing.pem"}, "missing.pem"},
	} {
		_, err := redis.New(test.cfg)
		if err == nil || !strings.Contains(err.Error(), test.want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%+v: got %v, want %q", test.cfg, err, test.want)
		}
	}
}

func TestConnect_ReadsRotatedPasswordFile(t *testing.T) {
	tier.Set(t, tier.Integration)
	server := devtest.StartDedicatedRedis(t, devstack.RedisConfig{Options: []string{"--requirepass", "new"}})
	file := filepath.Join(t.TempDir(), "password")
	must(t, os.WriteFile(file, []byte("old\n"), 0o600))
	dest := open(t, redis.Config{URL: server.URL(), Password: renewed.SecretFile(file), Prefix: "p:"})
	requireFix(t, dest.Writer.TryWrite(t.Context(), target.Document{}), "correct the store's password")

	must(t, os.WriteFile(file, []byte("new\n"), 0o600))
	must(t, dest.Writer.TryWrite(t.Context(), target.Document{}))
}

func TestFindKeysOfOtherProgram_LooksOnlyForKeysOfRows(t *testing.T) {
	tier.Set(t, tier.Integration)
	server := devtest.Redis(t)
	client := clientOf(t, server)
	prefix := devtest.Topic(t) + ":"
	dest := open(t, redis.Config{URL: server.URL(), Prefix: prefix})

	requireTaken := func(when string, want bool) {
		t.Helper()
		claims, err := dest.FindKeysOfOtherProgram(t.Context(), memtest.New(3))
		if err != nil || (len(claims) == 1 && claims[0].IsOfOtherProgram()) != want {
			t.Errorf("%s: got %+v and %v, want a claim: %t", when, claims, err, want)
		}
	}

	must(t, client.Set(t.Context(), prefix+"settings", "", 0).Err())
	requireTaken("beside a key without a row", false)

	must(t, client.HSet(t.Context(), prefix+memtest.Key(2), "reserved", 1).Err())
	requireTaken("with the key of a row", true)

	must(t, dest.Marker.Create(t.Context(), generation, target.Owner{}))
	must(t, write(t, dest, doc(memtest.Key(2), 2)))
	requireTaken("after a store has written that key", false)
}

func TestHoldsAny_NeedsExactlyTheBodyOfADocument(t *testing.T) {
	tier.Set(t, tier.Integration)
	server := devtest.Redis(t)
	client := clientOf(t, server)
	prefix := devtest.Topic(t) + ":"
	keyspace := open(t, redis.Config{URL: server.URL(), Prefix: prefix}).Reader.(target.SharedKeyspace)

	docs := []target.Document{doc("1", 2), doc("2", 2), doc("3", 2), {ID: "deleted"}, {ID: "empty"}}
	must(t, client.MSet(t.Context(), prefix+"1", `{"reserved":1}`, prefix+"empty", "").Err())
	must(t, client.HSet(t.Context(), prefix+"2", "reserved", 1).Err())
	if found, err := keyspace.HoldsAny(t.Context(), docs); err != nil || found {
		t.Errorf("with another program's values: got %t and %v, want false", found, err)
	}

	must(t, client.Set(t.Context(), prefix+"3", docs[2].Body, 0).Err())
	if found, err := keyspace.HoldsAny(t.Context(), docs); err != nil || !found {
		t.Errorf("with one document: got %t and %v, want true", found, err)
	}
}

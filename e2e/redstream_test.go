package e2e_test

import (
	"fmt"
	"maps"
	"os"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// The test reads as a consumer of the gem redstream does: after its offset, which it then sets.
func TestRedstream_ConsumersReceiveEveryID(t *testing.T) {
	tier.Set(t, tier.Targets)
	t.Parallel()

	const stream, offset = "shop:redstream:stream:products", "shop:redstream:offset:products:indexer"
	database := devtest.DatabaseOnPostgres(t, devtest.Postgres(t))
	server := devtest.StartDedicatedRedis(t, devstack.RedisConfig{})
	client := goredis.NewClient(&goredis.Options{Addr: server.Addr()})
	t.Cleanup(func() { noError(t, client.Close()) })

	execute(t, database, "CREATE TABLE products (id BIGINT PRIMARY KEY); INSERT INTO products VALUES (1), (2), (3)")
	rules := fmt.Sprintf("- match: public.products\n  topic: %s\n  delay: 1s", devtest.Topic(t))
	kafka := kafkaSection(devtest.Kafka(t).Brokers(), 2)
	pipeline := withBackfill(pipelineText("shop"+fmt.Sprint(lastID.Add(1)), database, rules))
	s := &searchFixture{t: t, sandbox: newSandbox(t, raceBuild, kafka, pipeline)}

	text, err := os.ReadFile(s.file)
	if err != nil {
		t.Fatal(err)
	}

	printed := s.mustRun(t, "init", "--store", "redstream="+server.URL(), "--table", "products")
	_, entry, _ := strings.Cut(printed, "# Add at the end of the file:\n")
	entry, _, _ = strings.Cut(entry, "\n\n")
	s.write(t, string(text)+entry+"\n      namespace: shop\n")
	s.start(t)

	// awaitEntries waits until an entry has come for each of the rows, and the store has trimmed
	// all entries.
	awaitEntries := func(ids ...int) {
		t.Helper()
		missing := map[any]bool{}
		for _, id := range ids {
			missing[fmt.Sprintf(`{"id":%d}`, id)] = true
		}

		eventually(t, 3*time.Minute, func() string {
			sleep(t, 50*time.Millisecond)
			entries, err := client.XRange(t.Context(), stream, "-", "+").Result()
			for _, e := range entries {
				if e.Values["payload"] == `{"id":null}` {
					t.Fatalf("got %v, want no entry for a truncate", e)
				}
				delete(missing, e.Values["payload"])
				err = client.Set(t.Context(), offset, e.ID, 0).Err()
			}
			if err != nil || len(missing) > 0 || len(entries) > 0 {
				return fmt.Sprintf("got %v, %v, want %v and then an empty stream", entries, err, maps.Clone(missing))
			}
			return ""
		})
	}

	awaitEntries(1, 2, 3)
	s.awaitFollowing(t)
	out := s.mustRun(t, "check")
	if !strings.Contains(out, "store products: the redstream target responds") || strings.Contains(out, "the query") {
		t.Errorf("got %s, want the target to be checked, and no query", out)
	}

	execute(t, database, "INSERT INTO products VALUES (4); DELETE FROM products WHERE id = 1")
	awaitEntries(4, 1)

	// After a flush all IDs are resent, even that of a row whose delay message came long ago.
	noError(t, client.FlushAll(t.Context()).Err())
	awaitEntries(2, 3, 4)
	s.awaitStatusText("following", "rows that were deleted")

	execute(t, database, "TRUNCATE products; INSERT INTO products VALUES (5)")
	awaitEntries(5)
	s.awaitStatusText("following", "the store's table was truncated")
}

package e2e_test

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	goredis "github.com/redis/go-redis/v9"

	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

const newerPostgres = "19"

const createShopSlot = "SELECT pg_create_logical_replication_slot('kafkasync_shop', 'pgoutput')::text"

// upgradedShop is a node with a store and a consumer, whose Postgres is replaced by a newer one.
type upgradedShop struct {
	t       *testing.T
	server  atomic.Pointer[devstack.Postgres] // the one that the application uses
	sandbox *sandbox
	node    *node
	cache   *goredis.Client
	copies  map[string]*tableCopy
	rows    int
}

func startUpgradablePostgres(t *testing.T, version string) *devstack.Postgres {
	t.Helper()
	devtest.InstallComponents(t, devstack.PostgresComponent(version))

	server, err := devstack.StartPostgres(t.Context(), devstack.PostgresConfig{
		Version: version, Settings: map[string]string{"fsync": "off"},
	})
	must(t, err)
	t.Cleanup(func() { noError(t, server.Close()) })

	must(t, server.CreateDatabase(t.Context(), "shop"))
	execute(t, server.URL("shop"), "CREATE ROLE cdc LOGIN REPLICATION; GRANT CREATE ON DATABASE shop TO cdc")
	return server
}

// The tables belong to the pipeline's role, which may thus publish them.
const upgradedSchema = `CREATE TABLE products (id BIGINT PRIMARY KEY, name TEXT);
	CREATE TABLE orders (id BIGINT PRIMARY KEY, name TEXT);
	ALTER TABLE products OWNER TO cdc; ALTER TABLE orders OWNER TO cdc`

func newUpgradedShop(t *testing.T, version string) *upgradedShop {
	s := &upgradedShop{t: t}
	s.server.Store(startUpgradablePostgres(t, version))
	execute(t, s.url(), upgradedSchema)
	s.write()

	var target string
	s.cache, target = startDedicatedCache(t)
	brokers, topic := devtest.Kafka(t).Brokers(), devtest.Topic(t)
	s.sandbox = newSandbox(t, hurriedBuild, kafkaSection(brokers, 1), fmt.Sprintf(`
- name: shop
  source: {postgres: {url: "postgres://cdc@%s/shop"}}
  tables:
  - {match: public.products, topic: %s, delay: 0}
  - {match: public.orders, topic: %[2]s.orders, delay: 0}`, s.server.Load().Addr(), topic))
	s.editConfig("pipelines:", fmt.Sprintf("stores:\n- {name: cache, table: public.products, query: %q, %s}\npipelines:",
		replicaQuery, target))

	s.node = s.sandbox.start(t)
	s.sandbox.awaitFollowing(t)

	s.copies = map[string]*tableCopy{
		"public.products": newTableCopy("SELECT id, name FROM products"),
		"public.orders":   newTableCopy("SELECT id, name FROM orders"),
	}
	cfg := consumer.Config{Brokers: []string{brokers}, Topics: []string{topic, topic + ".orders"}, Name: topic}
	startCopying(t, cfg, s.query, s.copies)

	s.write()
	s.awaitEqual(map[string]int{})
	return s
}

func (s *upgradedShop) editConfig(old, replacement string) {
	text, err := os.ReadFile(s.sandbox.file)
	must(s.t, err)
	s.sandbox.write(s.t, strings.Replace(string(text), old, replacement, 1))
}

func (s *upgradedShop) url() string { return s.server.Load().URL("shop") }

// query is a sqlSession that survives the upgrade.
func (s *upgradedShop) query(sql string) ([][]string, error) {
	conn, err := pgx.Connect(context.Background(), s.url())
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close(context.Background()) }() // the server may be shutting down

	rows, _ := conn.Query(context.Background(), sql) // CollectRows returns the error
	return pgx.CollectRows(rows, func(row pgx.CollectableRow) ([]string, error) {
		var id int64
		var name string
		err := row.Scan(&id, &name)
		return []string{strconv.FormatInt(id, 10), name}, err
	})
}

// write inserts ten rows into each table, changes one, and deletes another.
func (s *upgradedShop) write() {
	for _, table := range []string{"products", "orders"} {
		execute(s.t, s.url(), fmt.Sprintf(`INSERT INTO %s SELECT n, 'new' FROM generate_series(%d + 1, %[2]d + 10) n;
			UPDATE %[1]s SET name = 'changed' WHERE id = %[2]d; DELETE FROM %[1]s WHERE id = %[2]d - 1`, table, s.rows))
	}
	s.rows += 10
}

// awaitEqual waits until the store and the consumer equal the tables, no gap is open, and the
// consumer has seen so many resends after each table's initial snapshot.
func (s *upgradedShop) awaitEqual(resends map[string]int) {
	s.t.Helper()
	s.sandbox.mustRun(s.t, "store", "wait", "cache", "--timeout", "110s")
	if problem := diffTexts(cachedTexts(s.t, s.cache, "p:", s.rows), queryPairs(s.t, s.url(), replicaQuery)); problem != "" {
		s.t.Fatal(problem)
	}

	eventually(s.t, time.Minute, func() string {
		status, err := s.sandbox.fullStatus(s.t.Context())
		if err != nil || len(status.Gaps) > 0 {
			return fmt.Sprintf("got the gaps %+v and %v, want none", status.Gaps, err)
		}

		for table, c := range s.copies {
			want, err := c.read(s.query)
			must(s.t, err)
			if problem := c.diff(want); problem != "" || c.resends()-1 != resends[table] {
				return fmt.Sprintf("%s: got %d resends, want %d; differences: %s", table, c.resends()-1, resends[table], problem)
			}
		}
		return ""
	})
}

// awaitRead follows the manual's "Has the pipeline read everything?", for each slot of the server.
func (s *upgradedShop) awaitRead() {
	end := query[string](s.t, s.url(), "SELECT pg_current_wal_lsn()::text")
	devtest.Until(s.t, time.Minute, "the slots have passed the last write", func() bool {
		return query[bool](s.t, s.url(), "SELECT bool_and(confirmed_flush_lsn >= '"+end+"') FROM pg_replication_slots")
	})
}

// vouch writes to the new server, runs the command, and checks the result.
func (s *upgradedShop) vouch(resends map[string]int) {
	s.t.Helper()
	s.write()
	s.node.awaitState(s.t, "stopped", "checkpoint is from a different server", "--nothing-missed")

	// Only the pass can find this.
	must(s.t, s.cache.Set(s.t.Context(), "p:1", `{"id":1,"text":"as the old version printed it"}`, 0).Err())

	checkContains(s.t, "recover", s.sandbox.mustRun(s.t, "recover", "shop", "--adopt-slot", "--nothing-missed"), "without a gap")
	s.node.awaitState(s.t, "streaming")
	s.write()
	s.sandbox.awaitStores(s.t, "no pending pass", func(all []api.Store) bool {
		return cmp.Or(all[0].Reconciliation, &api.Reconciliation{}).Pending == ""
	})
	s.awaitEqual(resends)

	eventually(s.t, time.Minute, func() string {
		return missingText("the events", s.sandbox.mustRun(s.t, "events"), "--adopt-slot --nothing-missed")
	})

	// The next lease must need nothing of the old server.
	s.node.kill(s.t)
	s.write()
	s.node = s.sandbox.start(s.t)
	s.node.awaitState(s.t, "streaming")
	s.awaitEqual(resends)
}

func TestDatabaseUpgrade_PgUpgradeResendsNothing(t *testing.T) {
	tier.Set(t, tier.Postgres)
	devtest.InstallComponents(t, devstack.PostgresComponent(newerPostgres))

	t.Run("the slot is copied", func(t *testing.T) {
		s := newUpgradedShop(t, "18")
		s.write()
		must(t, s.server.Load().Upgrade(t.Context(), newerPostgres))
		s.vouch(map[string]int{})
	})

	t.Run("the slot is created", func(t *testing.T) {
		s := newUpgradedShop(t, "15")
		s.write()
		s.awaitRead()
		must(t, s.server.Load().Upgrade(t.Context(), newerPostgres))
		execute(t, s.url(), createShopSlot)
		s.vouch(map[string]int{})
	})
}

func TestDatabaseUpgrade_LogicalCutoverResendsOnlyUnpublishedTable(t *testing.T) {
	tier.Set(t, tier.Postgres)
	s := newUpgradedShop(t, "18")
	next := startUpgradablePostgres(t, newerPostgres)

	// The tables get other OIDs there, and the operator forgets to publish the orders.
	execute(t, next.URL("shop"), "CREATE TABLE earlier (id INT PRIMARY KEY)", upgradedSchema,
		"CREATE PUBLICATION kafkasync_shop FOR TABLE products WITH (publish_via_partition_root)",
		"ALTER PUBLICATION kafkasync_shop OWNER TO cdc")
	execute(t, s.url(), "CREATE PUBLICATION cutover FOR ALL TABLES")
	execute(t, next.URL("shop"), "CREATE SUBSCRIPTION cutover CONNECTION '"+s.url()+"' PUBLICATION cutover")
	devtest.Until(t, time.Minute, "the subscription has copied the rows", func() bool {
		return query[bool](t, next.URL("shop"), "SELECT bool_and(srsubstate = 'r') FROM pg_subscription_rel")
	})

	s.write()
	s.awaitRead()
	execute(t, next.URL("shop"), "DROP SUBSCRIPTION cutover", createShopSlot)

	previous := s.server.Swap(next)
	s.node.terminate(t)
	s.editConfig(previous.Addr(), next.Addr())
	s.node = s.sandbox.start(t)

	s.vouch(map[string]int{"public.orders": 1})
}

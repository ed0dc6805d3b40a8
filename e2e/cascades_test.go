package e2e_test

import (
	"errors"
	"fmt"
	"maps"
	"net/http/httptest"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	gomysql "github.com/go-mysql-org/go-mysql/mysql"

	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source/mysql/cascade/cascadetest"
)

// cascadeQuery reads tables that lose rows through parents which it does not read.
const cascadeQuery = `SELECT p.id, CONCAT_WS('|', p.shop_id, p.brand, p.category_id, p.n,
  (SELECT COUNT(*) FROM items i WHERE i.product_id = p.id),
  (SELECT SUM(s.size) FROM stocks s WHERE s.product_id = p.id)) AS text
FROM products p`

// cascadeFixture is a node with a store and a consumer, beside the workload of package cascadetest.
type cascadeFixture struct {
	t       *testing.T
	seed    uint64
	db      *migratedDB
	session sqlSession
	writers []sqlSession

	transacting sync.RWMutex // see alter

	sandbox *sandbox
	node    *node
	copies  map[string]*tableCopy
	app     *httpReceiver
}

func TestCascades_ConsumerAndStoreEndEqualWithoutResend(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()

	for name, native := range map[string]string{"mariadb": "", "mysql": "OFF", "mysql native": "ON"} {
		t.Run(name, func(t *testing.T) {
			w := newCascadeFixture(t, cascadeServer(t, native))
			for range 3 {
				w.write(100)
				w.awaitEqual("the workload")
			}

			for table, c := range w.copies {
				if got := c.resends(); got != 1 {
					t.Errorf("%s: got %d resends, want only the initial snapshot", table, got)
				}
			}

			status, err := w.sandbox.status(t.Context())
			must(t, err)

			if c := status.Pipelines[0].Cascades; c.Missed > 0 || (c.Followed > 0) != (native != "OFF") {
				t.Errorf("got %+v, want no miss, and followed cascades unless the server logs them", c)
			}
			if r := status.Stores[0].Reconciliation; r != nil && (r.Regular != "" || r.Written+r.Deleted > 0) {
				t.Errorf("got %+v, want a store that needs no pass", r)
			}
			w.sandbox.awaitMetrics(t,
				fmt.Sprintf(`kafkasync_pipeline_cascades_total{pipeline=%q,result="missed"} 0`, w.db.name))
		})
	}
}

func TestCascades_ConsumerAndStoreEndEqualAfterFaults(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()

	for name, native := range map[string]string{"mariadb": "", "mysql native": "ON"} {
		t.Run(name, func(t *testing.T) {
			server := cascadeServer(t, native)
			replica, err := server.StartReplica(t.Context(), devstack.MySQLConfig{})
			must(t, err)
			t.Cleanup(func() { noError(t, replica.Close()) })

			w := newCascadeFixture(t, server)
			must(t, server.SetSemiSync(t.Context(), true))
			w.write(60)
			w.awaitEqual("a semi-synchronous replica")

			w.during(func() {
				w.node.kill(t)
				w.node = w.sandbox.start(t)
			})
			w.awaitEqual("a kill")

			w.during(func() {
				for _, ddl := range []string{
					"ALTER TABLE items ADD note int INVISIBLE", "CREATE INDEX by_n ON carts (n)",
					"ALTER TABLE items DROP note",
				} {
					sleep(t, 300*time.Millisecond)
					w.alter(ddl)
				}
			})
			w.awaitEqual("DDL")

			w.freezeWithUsedView()
			w.awaitEqual("a freeze")
		})
	}
}

// cascadeServer starts MySQL with a value of innodb_native_foreign_keys, or MariaDB for "".
func cascadeServer(t *testing.T, native string) *devstack.MySQL {
	if native == "" {
		return startDedicatedMySQL(t, "mariadb", nil)
	}
	return startDedicatedMySQL(t, "mysql", map[string]string{"loose_innodb_native_foreign_keys": native})
}

// newCascadeFixture starts everything, and waits for the initial snapshot and the store's load.
func newCascadeFixture(t *testing.T, server *devstack.MySQL) *cascadeFixture {
	db := newMigratedMySQL(t, server.Flavour(), server)
	w := &cascadeFixture{
		t: t, seed: tier.Seed(t), db: db, session: db.connect(),
		writers: []sqlSession{db.connect(), db.connect(), db.connect(), db.connect()},
		copies:  map[string]*tableCopy{},
		app:     &httpReceiver{docs: map[string]map[string]any{}, versions: map[string]int64{}},
	}

	w.run(strings.Join(cascadetest.Schema(), "; "))
	w.addLastingRows()
	w.write(40)

	// A delay message repairs a load that came before its commit was visible. It repeats only what
	// was sent, and so hides no missing message.
	topic := devtest.Topic(t)
	var topics, rules []string

	for _, table := range cascadetest.Tables() {
		name := db.schema + "." + table.Name
		w.copies[name] = newTableCopy(copyQuery(table))
		topics = append(topics, topic+"-"+table.Name)

		touches := ""
		if table.Name == "items" {
			touches = fmt.Sprintf(", touches: [{%s.products: {id: product_id}}]", db.schema)
		}
		rules = append(rules, fmt.Sprintf("{match: %s, topic: %s-%s, delay: 2s%s}", name, topic, table.Name, touches))
	}

	pipeline := fmt.Sprintf("- name: %s\n  source: {%s: {url: %q}}\n  tables: [%s]",
		db.name, db.flavour, db.url, strings.Join(rules, ", "))

	target := httptest.NewServer(w.app)
	t.Cleanup(target.Close)

	brokers := devtest.Kafka(t).Brokers()
	w.sandbox = newSandbox(t, hurriedBuild, kafkaSection(brokers, 1), pipeline)

	text, err := os.ReadFile(w.sandbox.file)
	must(t, err)
	w.sandbox.write(t, fmt.Sprintf("%sstores:\n- name: app\n  table: %s.products\n  query: |\n%s\n  http: {url: %q}\n",
		text, db.schema, indent(indent(cascadeQuery)), target.URL))

	w.node = w.sandbox.start(t)
	w.sandbox.awaitFollowing(t)
	startCopying(t, consumer.Config{Brokers: []string{brokers}, Topics: topics, Name: topic}, db.connect(), w.copies)

	w.awaitEqual("the start")
	return w
}

// addLastingRows adds rows that the workload leaves alone. Without them a table could lose half its
// rows during an outage, and its repair would wait for an operator.
func (f *cascadeFixture) addLastingRows() {
	f.run("INSERT brands VALUES ('z', 0); " +
		"INSERT categories WITH RECURSIVE c (id) AS (SELECT 1001 UNION SELECT id + 1 FROM c " +
		"WHERE id < 1150) SELECT id, NULL, 0 FROM c; " +
		"INSERT tags SELECT 'z', id, 0 FROM categories; " +
		"INSERT products SELECT id, NULL, NULL, NULL, 0 FROM categories; " +
		"INSERT variants SELECT id, 1, 0 FROM categories; " +
		"INSERT stocks SELECT id, id, 1, 0 FROM categories; " +
		"INSERT items SELECT id, NULL, id, 0 FROM categories")
}

// copyQuery returns a consumer's query. A product includes its items, which touch it.
func copyQuery(table cascadetest.Table) string {
	key := map[string]string{
		"tags":     `concat('["', brand, '",', id, ']')`,
		"variants": "concat('[', product_id, ',', size, ']')",
	}[table.Name]
	if key == "" {
		key = "concat(" + table.Columns[0] + ")"
	}

	values := strings.Join(table.Columns, ", ")
	if table.Name == "products" {
		values += ", (SELECT COUNT(*) FROM items WHERE product_id = products.id)"
	}
	return fmt.Sprintf("SELECT %s, concat_ws('|', %s) FROM %s", key, values, table.Name)
}

func (f *cascadeFixture) run(sql string) [][]string {
	f.t.Helper()
	rows, err := f.session(sql)
	must(f.t, err)
	return rows
}

// write runs transactions on each writer.
func (f *cascadeFixture) write(transactions int) {
	f.seed += 1_000_000

	var writing sync.WaitGroup
	for i, session := range f.writers {
		writer := cascadetest.NewWriter(f.seed, i)
		writing.Go(func() {
			for range transactions {
				if err := f.transact(session, writer.Transaction()); err != nil {
					f.t.Errorf("got %v, want no statement to fail", err)
					return
				}
			}
		})
	}
	writing.Wait()
}

func (f *cascadeFixture) transact(session sqlSession, statements []string) error {
	f.transacting.RLock()
	defer f.transacting.RUnlock()

	for _, sql := range statements {
		_, err := session(sql)
		refusal, ok := errors.AsType[*gomysql.MyError](err)
		if err != nil && (!ok || !cascadetest.IsExpected(refusal.Code)) {
			return fmt.Errorf("%s: %w", sql, err)
		}
	}
	return nil
}

// alter runs DDL between the writers' transactions, with which it could deadlock. So it can wait
// only for kafkasync. An unused view lasts for 25 s, which the timeout tells from a second or two
// even on a busy machine.
func (f *cascadeFixture) alter(ddl string) {
	f.transacting.Lock()
	defer f.transacting.Unlock()

	f.run("SET lock_wait_timeout = 10; " + ddl)
}

// during runs a fault beside the workload.
func (f *cascadeFixture) during(fault func()) {
	var writing sync.WaitGroup
	writing.Go(func() { f.write(150) })
	defer writing.Wait()

	fault()
}

// freezeWithUsedView stops the process just after a lookup. The server must then free the view's
// locks, and end all views, by itself.
func (f *cascadeFixture) freezeWithUsedView() {
	f.run("INSERT IGNORE shops VALUES (100); INSERT carts VALUES (100, 100, 0)")
	before := f.cascades()

	f.run("DELETE FROM shops WHERE id = 100")
	eventually(f.t, time.Minute, func() string {
		if now := f.cascades(); now.Followed+now.Missed == before.Followed+before.Missed {
			return fmt.Sprintf("got %+v, want another cascade", now)
		}
		return ""
	})

	f.node.signal(f.t, syscall.SIGSTOP)
	defer f.node.signal(f.t, syscall.SIGCONT)

	f.alter("ALTER TABLE carts COMMENT 'altered'")
	f.write(30)

	eventually(f.t, 45*time.Second, func() string {
		sleep(f.t, 500*time.Millisecond) // the server refreshes the list only after a pause
		open := f.run("SELECT trx_started FROM information_schema.innodb_trx JOIN information_schema.processlist " +
			"ON id = trx_mysql_thread_id WHERE user = '" + f.db.name + "'")
		if len(open) > 0 {
			return fmt.Sprintf("got the open transactions %q of a frozen process, want none", open)
		}
		return ""
	})
}

func (f *cascadeFixture) cascades() api.Cascades {
	p, err := f.sandbox.pipeline(f.t.Context())
	must(f.t, err)
	return *p.Cascades
}

// awaitEqual waits until no repair is under way, and the consumer and the store equal the database.
func (f *cascadeFixture) awaitEqual(after string) {
	f.t.Helper()
	want := map[string]map[string]any{}
	for _, row := range f.run(strings.Replace(cascadeQuery, "p.id", "concat(p.id)", 1)) {
		id, _ := strconv.ParseFloat(row[0], 64)
		want[row[0]] = map[string]any{"id": id, "text": row[1]}
	}

	eventually(f.t, settleLimit, func() string {
		sleep(f.t, 200*time.Millisecond)

		status, err := f.sandbox.status(f.t.Context())
		if err != nil || len(status.Gaps) > 0 {
			return fmt.Sprintf("after %s: got the gaps %+v (%v), want them repaired", after, status.Gaps, err)
		}

		for _, table := range slices.Sorted(maps.Keys(f.copies)) {
			rows, err := f.copies[table].read(f.session)
			must(f.t, err)

			if diff := f.copies[table].diff(rows); diff != "" || f.copies[table].resends() == 0 {
				return fmt.Sprintf("after %s: got a stale consumer of %s: %s", after, table, diff)
			}
		}

		f.app.mu.Lock()
		defer f.app.mu.Unlock()

		if diff := diffDocuments(f.app.docs, want); diff != "" {
			return fmt.Sprintf("after %s: got a stale store: %s", after, diff)
		}
		return ""
	})
}

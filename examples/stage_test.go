package examples_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"path/filepath"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer/opensearch"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/kafka/tail"
)

// example is a consumer that keeps a copy of products.
type example struct {
	name, store string
	ports       int
	line        []string
	read        func(*testing.T, *example) map[int64]product

	running *devstack.Program
}

// stage is a fixture on which all examples run.
type stage struct {
	*fixture

	examples []*example
	everSeen map[int64]product
}

func newStage(t *testing.T, bigint string) *stage {
	t.Helper()
	s := &stage{fixture: newFixtureWithBigint(t, bigint), everSeen: map[int64]product{}}
	python, modules := installPackages(t)
	dir := t.TempDir()

	// The examples lock their files in different ways, so a file is read while its writer is stopped.
	whileStopped := func(read func(t *testing.T, store string) map[int64]product) func(*testing.T, *example) map[int64]product {
		return func(t *testing.T, e *example) map[int64]product {
			s.terminate(t, e.running)
			defer s.start(t, e)
			return read(t, e.store)
		}
	}
	readFile := whileStopped(func(t *testing.T, store string) map[int64]product {
		rows, _ := readSQLite(t, python, store)
		return rows
	})

	ruby := []string{"ruby", "-W0", "-I", absPath(t, "testdata/ruby"), absPath(t, "ruby/consumer.rb")}
	s.examples = []*example{
		{name: "indexer", store: devtest.OpenSearch(t).URL(), line: []string{filepath.Join(s.bin, "indexer")}, read: s.readEngine},
		{name: "cache", store: s.startRedis(t).Options().Addr, ports: 1, line: []string{filepath.Join(s.bin, "cache")}, read: s.readCache},
		{name: "searchindex", store: dir, ports: 1, line: []string{filepath.Join(s.bin, "searchindex")}, read: whileStopped(readBleve)},
		{name: "python", store: filepath.Join(dir, "python.db"), line: []string{python, absPath(t, "python/consumer.py")}, read: readFile},
		{name: "node", store: filepath.Join(dir, "node.db"), line: []string{"node", filepath.Join(modules, "consumer.js")}, read: readFile},
		{name: "ruby", store: filepath.Join(dir, "ruby.db"), line: ruby, read: readFile},
	}
	s.startAll(t)
	return s
}

func (s *stage) start(t *testing.T, e *example) {
	t.Helper()
	e.running = s.startExample(t, e.name, e.ports, e.store, e.line...)
}

func (s *stage) startAll(t *testing.T) {
	t.Helper()
	for _, e := range s.examples {
		s.start(t, e)
	}
}

func (s *stage) stopAll(t *testing.T) {
	t.Helper()
	for _, e := range s.examples {
		s.terminate(t, e.running)
	}
}

// awaitDelayMessages waits until all changes so far are published, and each row's newest message
// has had its delay message.
func (s *stage) awaitDelayMessages(t *testing.T) {
	t.Helper()
	s.awaitPublished(t)

	s.eventually(t, func() string {
		due := map[string]int64{}
		topic := tail.Options{Brokers: []string{s.brokers}, Topic: s.topic, FromBeginning: true, ToEnd: true}
		err := tail.Run(t.Context(), topic, func(m kafkasync.Message) error {
			row := m.Table + " " + string(m.Key)
			switch {
			case m.Delay > 0:
				due[row] = m.Seq
			case m.Delayed > 0 && m.Seq >= due[row]:
				delete(due, row)
			}
			return nil
		})
		return problem(err, len(due) == 0, "got %d rows without their delay message, want none", len(due))
	})
}

func (s *stage) readEngine(t *testing.T, e *example) map[int64]product {
	t.Helper()
	index, err := opensearch.New[int64, product](opensearch.Config{URL: e.store, Index: s.topic})
	if err != nil {
		t.Fatal(err)
	}

	rows := map[int64]product{}
	err = index.Scan(t.Context(), func(page map[int64]json.RawMessage) error {
		for id, source := range page {
			rows[id] = decodeProduct(t, source)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return rows
}

// readCache requests every product that has ever existed, which also fills the cache.
func (s *stage) readCache(t *testing.T, e *example) map[int64]product {
	t.Helper()
	rows := map[int64]product{}
	for id := range s.everSeen {
		code, body, err := get(t.Context(), fmt.Sprintf("http://%s/products/%d", e.running.Addr(), id))
		switch {
		case err == nil && code == http.StatusOK:
			rows[id] = decodeProduct(t, body)
		case err != nil || code != http.StatusNotFound:
			t.Fatalf("product %d: got %d, %s (%v)", id, code, body, err)
		}
	}
	return rows
}

func decodeProduct(t *testing.T, text []byte) product {
	t.Helper()
	var row struct {
		Name  string
		Price json.Number // with or without quotes
	}
	if err := json.Unmarshal(text, &row); err != nil {
		t.Fatal(err)
	}
	return product{row.Name, row.Price.String()}
}

func readBleve(t *testing.T, store string) map[int64]product {
	t.Helper()
	rows := map[int64]product{}
	for id, d := range readIndex(t, filepath.Join(store, "products")) {
		rows[id] = product{d.name, d.price}
	}
	return rows
}

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
)

// The labels of the report rows that are measured only for kafkasync.
const (
	idleCPU         = "idle, node and store together, % of a core"
	waitP50         = "`store wait` after one change, p50 ms"
	parentP50       = "a renamed category of 10 products, p50 ms"
	verifyRate      = "`store verify`, documents/s"
	bulkBaseline    = "all prices changed, without edits, from COMMIT to the last document, s"
	bulkFirstEdit   = "all prices changed: an edit right after the COMMIT, s"
	bulkEdit        = "the slowest single edit after that, s"
	bulkTime        = "that bulk change, from COMMIT to the last document, s"
	bulkSlowdown    = "that time, to the time of the same bulk change without edits"
	rebuildEdit     = "the slowest single edit during `store rebuild`, s"
	writesPerChange = "writes to the index for each changed document"
	delayCost       = "engine CPU for the delay messages of a bulk, to that for its first messages"
	unreadWrites    = "writes to the index for a changed column of a joined table that the query does not read"
	stockTime       = "half as many rows as products changed two joins away, from COMMIT to the last document, s"
	stockWrites     = "documents written, to the documents that these rows belong to"
)

// shortDelay is the delay: the time after which each message is sent a second time. It
// is long enough for a store to write a quarter of its documents before the delay messages arrive.
const shortDelay = 10 * time.Second

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (s *shop) measureIdleCPU(ctx context.Context, p *indexer, f metricValues) error {
	const span = 30 * time.Second // the kernel counts CPU time in steps of 10 ms
	used := func() (time.Duration, error) {
		node, nodeErr := cpuTime(p.helperPID)
		store, storeErr := cpuTime(p.main)
		return node + store, errors.Join(nodeErr, storeErr)
	}
	before, err := used()
	if err = errors.Join(err, sleep(ctx, span)); err != nil {
		return err
	}
	after, err := used()
	f[idleCPU] = 100 * (after - before).Seconds() / span.Seconds()
	return err
}

// measureMedianLatency runs a statement 21 times, each time with a new text in place of its %s.
// After each run it calls await, which waits for that change. It returns the median wait in
// milliseconds.
func (s *shop) measureMedianLatency(ctx context.Context, statement string, await func(text string) error) (float64, error) {
	var took []time.Duration
	for n := range 21 {
		text := fmt.Sprintf("text-%d.", n)
		if err := errors.Join(sleep(ctx, rand.N(150*time.Millisecond)), s.exec(ctx, fmt.Sprintf(statement, text))); err != nil {
			return 0, err
		}
		committed := time.Now()
		if err := await(text); err != nil {
			return 0, err
		}
		took = append(took, time.Since(committed))
	}
	slices.Sort(took)
	return milliseconds(percentile(took, 50)), nil
}

// sendStoreCommand sends a command about the store to the node.
func (p *indexer) sendStoreCommand(ctx context.Context, action string) error {
	code, err := p.node.callHTTPAPI(ctx, http.MethodPost, "/api/stores/search/"+action, struct{}{}, &api.Result{})
	if err == nil && code != http.StatusOK {
		err = fmt.Errorf("store %s: got the status %d", action, code)
	}
	return err
}

func (s *shop) measureStoreWaitCommand(ctx context.Context, p *indexer, f metricValues) (err error) {
	f[waitP50], err = s.measureMedianLatency(ctx, "UPDATE products SET name = '%s' WHERE id = 1", func(string) error { return p.sendStoreCommand(ctx, "wait") })
	return err
}

func (s *shop) measureSmallCategoryRename(ctx context.Context, p *indexer, f metricValues) (err error) {
	if err := s.exec(ctx, "INSERT INTO categories VALUES (101, 'small'); UPDATE products SET category_id = 101 WHERE id <= 10"); err != nil {
		return fmt.Errorf("making a small category: %w", err)
	}
	f[parentP50], err = s.measureMedianLatency(ctx, "UPDATE categories SET name = '%s' WHERE id = 101", func(text string) (err error) {
		for id := 1; id <= 10 && err == nil; id++ {
			err = s.awaitDocumentContains(ctx, p, id, text)
		}
		return err
	})
	return err
}

func (s *shop) measureStoreVerifyCommand(ctx context.Context, p *indexer, f metricValues) error {
	began := time.Now()
	if out, err := p.command(ctx, "store", "verify", "search").CombinedOutput(); err != nil {
		return fmt.Errorf("verifying: %w\n%s", err, out)
	}
	f[verifyRate] = float64(s.products) / time.Since(began).Seconds()
	return nil
}

// measureUpdateLatency runs a statement that writes a new text (%s) to a product (%d). It returns
// the seconds from the commit until the product's document contains the text.
func (s *shop) measureUpdateLatency(ctx context.Context, p *indexer, statement string, id int) (float64, error) {
	text := fmt.Sprintf("edit-%d.", rand.Int())
	if err := s.exec(ctx, fmt.Sprintf(statement, text, id)); err != nil {
		return 0, fmt.Errorf("editing a product: %w", err)
	}
	committed := time.Now()
	err := s.awaitDocumentContains(ctx, p, id, text)
	return time.Since(committed).Seconds(), err
}

// measureMaxLatencyUntil makes four edits per second until done reports true, and returns the
// longest latency in seconds.
func (s *shop) measureMaxLatencyUntil(ctx context.Context, p *indexer, done func() (bool, error)) (slowest float64, err error) {
	err = pollEvery(ctx, 250*time.Millisecond, func() (bool, error) {
		took, err := s.measureUpdateLatency(ctx, p, "UPDATE products SET name = '%s' WHERE id = %d", 1+rand.IntN(s.products))
		if slowest = max(slowest, took); err != nil {
			return false, err
		}
		return done()
	})
	return slowest, err
}

// raisePrices adds floor to every product's price, so that a search for prices of at least floor
// counts the updated documents.
func (s *shop) raisePrices(ctx context.Context, floor int) (c bulkChange, err error) {
	c = bulkChange{query: fmt.Sprint("price:>=", floor), documents: s.products}
	if c.writesBefore, err = s.countWrites(ctx); err != nil {
		return c, err
	}
	if err := s.exec(ctx, fmt.Sprintf("UPDATE products SET price = price + %d", floor)); err != nil {
		return c, fmt.Errorf("changing all prices: %w", err)
	}
	c.committed = time.Now()
	return c, nil
}

// measureBulkUpdateBaseline measures how long a bulk UPDATE takes to be indexed while nothing else
// changes, and then runs VACUUM to remove the dead rows. The result is the baseline for
// measureLatencyDuringBulkUpdate.
func (s *shop) measureBulkUpdateBaseline(ctx context.Context, p *indexer, f metricValues) error {
	change, err := s.raisePrices(ctx, 5000)
	if err != nil {
		return err
	}
	f[bulkBaseline], err = s.awaitBulkChangeIndexed(ctx, p, change)
	return errors.Join(err, s.exec(ctx, "VACUUM products"))
}

func (s *shop) measureLatencyDuringBulkUpdate(ctx context.Context, p *indexer, f metricValues) (err error) {
	change, err := s.raisePrices(ctx, 50_000)
	if err != nil {
		return err
	}
	// Time a single edit right after the bulk UPDATE. The pipeline publishes in commit order, so
	// the edit waits behind all messages of the bulk UPDATE. The edit must insert a new product. An
	// existing product also has a message from the bulk UPDATE, and the store could pick up the
	// edit early when it reloads the product for that message.
	const insert = "INSERT INTO products (name, id, price) VALUES ('%s', %d, 0)"
	if f[bulkFirstEdit], err = s.measureUpdateLatency(ctx, p, insert, s.products+1); err != nil {
		return err
	}
	indexed := make(chan error, 1)
	counting, cancel := context.WithCancel(ctx)
	defer cancel()
	var took float64 // written before the send on indexed
	go func() {
		var err error
		took, err = s.awaitBulkChangeIndexed(counting, p, change)
		indexed <- err
	}()
	f[bulkEdit], err = s.measureMaxLatencyUntil(ctx, p, func() (bool, error) {
		select {
		case err := <-indexed:
			f[bulkTime], f[bulkSlowdown] = took, took/f[bulkBaseline]
			return true, err
		default:
			return false, nil
		}
	})
	return err
}

func (s *shop) measureLatencyDuringReindex(ctx context.Context, p *indexer, f metricValues) (err error) {
	if err := p.sendStoreCommand(ctx, "rebuild"); err != nil {
		return err
	}
	f[rebuildEdit], err = s.measureMaxLatencyUntil(ctx, p, func() (bool, error) {
		var stores []api.Store
		_, err := p.node.callHTTPAPI(ctx, http.MethodGet, "/api/stores", nil, &stores)
		return len(stores) == 1 && stores[0].Filling == nil, err
	})
	return err
}

// engineWork is the cumulative work of the search engine.
type engineWork struct {
	writes int
	cpu    time.Duration
}

// readEngineWorkAfterPause pauses, waits for the store to catch up, and returns the search
// engine's cumulative work.
func (s *shop) readEngineWorkAfterPause(ctx context.Context, p *indexer, pause time.Duration) (engineWork, error) {
	if err := errors.Join(sleep(ctx, pause), p.sendStoreCommand(ctx, "wait")); err != nil {
		return engineWork{}, err
	}
	writes, err := s.countWrites(ctx)
	cpu, cpuErr := cpuTime(s.enginePID)
	return engineWork{writes, cpu}, errors.Join(err, cpuErr)
}

// measureDelayCost measures the extra work that delay messages cause in the search
// engine. It changes a quarter of the prices. kafkasync sends each message twice, at once and again
// after a delay, and the engine's work is measured for both.
func (s *shop) measureDelayCost(ctx context.Context, p *indexer, f metricValues) error {
	// The pause lets OpenSearch merge the segments of the initial load.
	before, err := s.readEngineWorkAfterPause(ctx, p, shortDelay/2)
	if err != nil {
		return err
	}
	changed := s.products / 4
	if err := s.exec(ctx, fmt.Sprintf("UPDATE products SET price = price + 1000 WHERE id <= %d", changed)); err != nil {
		return fmt.Errorf("changing prices: %w", err)
	}
	committed := time.Now()
	// Wait for the segment merges and garbage collection that follow the writes. Otherwise their
	// cost would be attributed to the second delivery of the messages instead of the first.
	first, err := s.readEngineWorkAfterPause(ctx, p, shortDelay-time.Second)
	if err != nil {
		return err
	}
	both, err := s.readEngineWorkAfterPause(ctx, p, time.Until(committed.Add(shortDelay+shortDelay/2)))
	f[writesPerChange] = float64(both.writes-before.writes) / float64(changed)
	f[delayCost] = float64(both.cpu-first.cpu) / float64(first.cpu-before.cpu)
	return err
}

func (s *shop) measureUnusedColumnUpdate(ctx context.Context, p *indexer, f metricValues) error {
	before, err := s.readEngineWorkAfterPause(ctx, p, 0)
	if err = errors.Join(err, s.exec(ctx, "UPDATE categories SET visits = visits + 1")); err != nil {
		return fmt.Errorf("changing an unread column: %w", err)
	}
	after, err := s.readEngineWorkAfterPause(ctx, p, 0)
	f[unreadWrites] = float64(after.writes - before.writes)
	return err
}

func (s *shop) measureStockUpdate(ctx context.Context, p *indexer, f metricValues) error {
	var newest struct {
		Hits struct{ Hits [1]struct{ Sort [1]int64 } }
	}
	resp, err := s.sendRequest(ctx, http.MethodGet, "/_search?size=1&sort=kafkasync.v:desc", nil)
	if err = errors.Join(err, json.Unmarshal(resp, &newest), s.exec(ctx, "UPDATE stock SET quantity = 1")); err != nil {
		return fmt.Errorf("changing the stock: %w", err)
	}
	committed, affected := time.Now(), s.products/5
	if err := errors.Join(s.waitUntilDocumentsMatch(ctx, p, "stock:>=1", affected), p.sendStoreCommand(ctx, "wait")); err != nil {
		return fmt.Errorf("waiting for the changed stock: %w", err)
	}
	f[stockTime] = time.Since(committed).Seconds()
	written, err := s.count(ctx, fmt.Sprint("kafkasync.v:>", newest.Hits.Hits[0].Sort[0]))
	f[stockWrites] = float64(written) / float64(affected)
	return err
}

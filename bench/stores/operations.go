package stores

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/kafkasync/kafkasync/bench/machine"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// The labels of the rows about kafkasync's commands, and about the work that it causes.
const (
	idleCPU    = "idle, node and store together, % of a core"
	waitP50    = "`store wait` after one change, p50 ms"
	parentP50  = "a renamed category of 10 products, p50 ms"
	verifyRate = "`store verify`, documents/s"

	writesPerChange = "writes to the index for each changed document"
	delayCost       = "engine CPU for the delay messages of a bulk, to that for its first messages"
	unreadWrites    = "writes to the index for a changed column of a joined table that the query does not read"
	stockTime       = "half as many rows as products changed two joins away, from COMMIT to the last document, s"
	stockWrites     = "documents written, to the documents that these rows belong to"
)

// shortDelay is the delay: the time after which each message is sent a second time. It
// is long enough for a store to write a quarter of its documents before the delay messages arrive.
const shortDelay = 10 * time.Second

// command sends a command about the store to the node.
func (t *trial) command(ctx context.Context, action string) error {
	code, err := t.Node.CommandStore(ctx, "search", action)
	if err == nil && code != http.StatusOK {
		err = fmt.Errorf("store %s: got the status %d", action, code)
	}
	return err
}

func (t *trial) measureIdleCPU(ctx context.Context) (err error) {
	t.got[idleCPU], err = idlePercent(ctx, func() (time.Duration, error) { return machine.CPUTime(t.HelperPID, t.WriterPID) })
	return err
}

func (t *trial) measureStoreWait(ctx context.Context) (err error) {
	t.got[waitP50], err = medianLatency(ctx, t.Shop, "UPDATE products SET name = '%s' WHERE id = 1", func(string) error {
		return t.command(ctx, "wait")
	})
	return err
}

func (t *trial) measureSmallCategoryRename(ctx context.Context) (err error) {
	if err := t.Exec(ctx, "INSERT INTO categories VALUES (101, 'small'); UPDATE products SET category_id = 101 WHERE id <= 10"); err != nil {
		return err
	}

	t.got[parentP50], err = medianLatency(ctx, t.Shop, "UPDATE categories SET name = '%s' WHERE id = 101", func(text string) (err error) {
		for id := 1; id <= 10 && err == nil; id++ {
			err = t.AwaitText(ctx, id, text)
		}
		return err
	})
	return err
}

func (t *trial) measureVerify(ctx context.Context) error {
	began := time.Now()
	err := t.Node.Run(ctx, "store", "verify", "search")
	t.got[verifyRate] = t.rateSince(began)
	return err
}

// engineWork is the cumulative work of the search engine.
type engineWork struct {
	writes int
	cpu    time.Duration
}

// engineWorkAfter pauses, waits for the store to catch up, and returns the engine's work so far.
func (t *trial) engineWorkAfter(ctx context.Context, pause time.Duration) (engineWork, error) {
	if err := errors.Join(wait.Sleep(ctx, pause), t.command(ctx, "wait")); err != nil {
		return engineWork{}, err
	}

	writes, err := t.Writes(ctx)
	cpu, cpuErr := machine.CPUTime(t.EnginePID)
	return engineWork{writes, cpu}, errors.Join(err, cpuErr)
}

// measureDelayCost measures the extra work that delay messages cause in the search engine. It
// changes a quarter of the prices. kafkasync sends each message twice, at once and again after a
// delay, and the engine's work is measured for both.
func (t *trial) measureDelayCost(ctx context.Context) error {
	// The pause lets OpenSearch merge the segments of the initial load.
	before, err := t.engineWorkAfter(ctx, shortDelay/2)
	if err != nil {
		return err
	}

	changed := t.Products / 4
	if err := t.Exec(ctx, fmt.Sprintf(raisePricesSQL, changed)); err != nil {
		return err
	}
	committed := time.Now()

	// Wait for the segment merges and garbage collection that follow the writes. Otherwise their
	// cost would be attributed to the second delivery of the messages instead of the first.
	first, err := t.engineWorkAfter(ctx, shortDelay-time.Second)
	if err != nil {
		return err
	}

	both, err := t.engineWorkAfter(ctx, time.Until(committed.Add(shortDelay+shortDelay/2)))
	t.got[writesPerChange] = float64(both.writes-before.writes) / float64(changed)
	t.got[delayCost] = float64(both.cpu-first.cpu) / float64(first.cpu-before.cpu)
	return err
}

func (t *trial) measureUnreadColumnUpdate(ctx context.Context) error {
	before, err := t.engineWorkAfter(ctx, 0)
	if err != nil {
		return err
	}
	if err := t.Exec(ctx, "UPDATE categories SET visits = visits + 1"); err != nil {
		return err
	}

	after, err := t.engineWorkAfter(ctx, 0)
	t.got[unreadWrites] = float64(after.writes - before.writes)
	return err
}

func (t *trial) measureStockUpdate(ctx context.Context) error {
	var newest struct {
		Hits struct{ Hits [1]struct{ Sort [1]int64 } }
	}
	if err := t.Get(ctx, "/_search?size=1&sort=kafkasync.v:desc", &newest); err != nil {
		return err
	}

	affected := t.Products / 5
	took, err := t.TimeChange(ctx, "UPDATE stock SET quantity = 1", func() error {
		return errors.Join(t.AwaitCount(ctx, "stock:>=1", affected), t.command(ctx, "wait"))
	})
	if err != nil {
		return err
	}
	t.got[stockTime] = took.Seconds()

	written, err := t.Count(ctx, fmt.Sprint("kafkasync.v:>", newest.Hits.Hits[0].Sort[0]))
	t.got[stockWrites] = float64(written) / float64(affected)
	return err
}

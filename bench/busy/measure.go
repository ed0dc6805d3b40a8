package busy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/bench/machine"
	"github.com/kafkasync/kafkasync/bench/poll"
	"github.com/kafkasync/kafkasync/bench/report"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// clients is the number of connections that share the rate of a writer.
const clients = 4

// figures collects what the tasks measure. Each task has its own fields.
type figures struct {
	transactions atomic.Int64
	edits        []time.Duration
	joined       []time.Duration // those of edits that were made to a seller
	stalest      time.Duration
	cpu          time.Duration
	samples      []soakSample
}

// measureRow runs the application and then three statements, and returns its cells of the table.
func (t *trial) measureRow(ctx context.Context) (string, error) {
	loaded := time.Since(t.Node.Began)
	busy, err := t.measureApplication(ctx)
	if err != nil {
		return "", err
	}
	cells := []string{fmt.Sprintf("%.1f", loaded.Seconds()), busy}

	for _, sql := range []string{
		"SELECT",
		"UPDATE sellers SET name = 'renamed' WHERE id = 1",
		"UPDATE " + t.tables[0] + " SET name = 'new' WHERE id % 2 = 0",
	} {
		took, err := t.TimeChange(ctx, sql, func() error { return t.awaitStore(ctx, "search") })
		if err != nil {
			return "", err
		}
		cells = append(cells, fmt.Sprintf("%.1f", took.Seconds()))
	}
	return strings.Join(cells, " | "), nil
}

// measureApplication returns the cells about the time in which the application writes.
func (t *trial) measureApplication(ctx context.Context) (string, error) {
	before, err := t.written(ctx)
	if err != nil {
		return "", err
	}

	tasks := []task{t.editAndWatch, t.watchCPU, t.watchStaleness, t.rebuildNeighbour, t.sampleResources}
	for _, w := range slices.Repeat(t.writers, clients) {
		tasks = append(tasks, t.client(w))
	}
	if err := t.runTasks(ctx, t.options.Lasts, tasks...); err != nil {
		return "", err
	}

	f := &t.figures
	if len(f.edits) == 0 {
		return "", errors.New("no edit was made: want a longer -busy-for")
	}

	after, err := t.written(ctx)
	if t.soak {
		err = cmp.Or(err, checkLevelsOff(f.samples))
	}

	stalest := ""
	if t.seller > 0 {
		stalest = fmt.Sprintf("%.0f", f.stalest.Seconds())
	}
	joined := " | "
	if len(f.joined) > 0 {
		joined = fmt.Sprintf("%.0f | %.0f", report.PercentileMillis(f.joined, 50), report.PercentileMillis(f.joined, 100))
	}

	seconds := t.options.Lasts.Seconds()
	return fmt.Sprintf("%.0f | %d | %.0f | %s | %.0f | %.0f | %s",
		float64(f.transactions.Load())/seconds, after-before, 100*f.cpu.Seconds()/seconds, stalest,
		report.PercentileMillis(f.edits, 50), report.PercentileMillis(f.edits, 99), joined), err
}

// task runs beside others, on a connection of its own. Its error ends them all.
type task func(context.Context, *pgx.Conn) error

// errOver ends all tasks without an error.
var errOver = errors.New("the measurement is over")

// runTasks runs the tasks until the time is over or one fails.
func (t *trial) runTasks(ctx context.Context, lasts time.Duration, tasks ...task) error {
	cfg := t.Conn.Config()
	cfg.RuntimeParams["application_name"] = "application"

	running, end := context.WithCancelCause(ctx)
	defer end(nil)
	defer time.AfterFunc(lasts, func() { end(errOver) }).Stop()

	var all sync.WaitGroup
	for _, task := range tasks {
		all.Go(func() {
			conn, err := pgx.ConnectConfig(running, cfg)
			if err == nil {
				err = errors.Join(task(running, conn), conn.Close(ctx))
			}
			if err != nil {
				end(err)
			}
		})
	}
	all.Wait()

	if err := context.Cause(running); !errors.Is(err, errOver) {
		return err
	}
	return nil
}

// client returns one of the clients of a writer. Its transactions arrive at random.
func (t *trial) client(w writer) task {
	meanPause := float64(clients*time.Second) / (float64(w.rate) * t.options.factor)

	return func(ctx context.Context, conn *pgx.Conn) (err error) {
		for next := time.Now(); err == nil; t.figures.transactions.Add(1) {
			next = next.Add(time.Duration(rand.ExpFloat64() * meanPause))
			if err = wait.Sleep(ctx, time.Until(next)); err == nil {
				_, err = conn.Exec(ctx, fmt.Sprintf(w.sql, w.id()))
			}
		}
		return err
	}
}

// editAndWatch makes five edits a second, alternately to a document's own row and to its small
// seller, and times each until the target has it. An edit that has not arrived at the end counts
// with its age.
func (t *trial) editAndWatch(ctx context.Context, conn *pgx.Conn) error {
	type edit struct {
		text      string
		committed time.Time
		joined    bool
	}
	pending := map[int]edit{} // by the ID of the document

	record := func(e edit) {
		took := time.Since(e.committed)
		t.figures.edits = append(t.figures.edits, took)
		if e.joined {
			t.figures.joined = append(t.figures.joined, took)
		}
	}
	defer func() {
		for _, e := range pending {
			record(e)
		}
	}()

	var next time.Time
	for n := 0; ; {
		if time.Now().After(next) {
			next = time.Now().Add(200 * time.Millisecond)
			n++

			text := fmt.Sprint("edit ", n)
			id, err := t.edit(ctx, conn, n, text)
			if err != nil {
				return fmt.Errorf("editing: %w", err)
			}
			pending[id] = edit{text, cmp.Or(pending[id].committed, time.Now()), t.editsSeller(n)}
		}

		// A read of an unrefreshed document slows the engine down, so many are polled less often.
		if err := wait.Sleep(ctx, min(200*time.Millisecond, time.Duration(max(1, len(pending)))*10*time.Millisecond)); err != nil {
			return err
		}
		if len(pending) == 0 {
			continue
		}

		docs, err := t.documents(ctx, conn, slices.Collect(maps.Keys(pending))...)
		if err != nil {
			return err
		}
		for _, d := range docs {
			if e, ok := pending[d.ID]; ok && (d.Name == e.text || d.Seller == e.text) {
				record(e)
				delete(pending, d.ID)
			}
		}
	}
}

const productOfSeller = "SELECT max(id + 0) FROM products WHERE seller_id = $1"

// editsSeller reports whether the nth edit changes a seller. Such edits are also reported apart,
// because the median of all edits would hide that half of them are slow.
func (t *trial) editsSeller(n int) bool {
	return n%2 == 0 && t.tables[0] == "products" && !t.plainEdits
}

// edit makes the nth edit, and returns the ID of a document that shows it.
func (t *trial) edit(ctx context.Context, conn *pgx.Conn, n int, text string) (id int, err error) {
	seller := 2 + n%(sellerCount(t.Products)/2-2)
	if err := conn.QueryRow(ctx, productOfSeller, seller).Scan(&id); err != nil {
		return 0, err
	}

	table, row := t.tables[0], id
	if t.editsSeller(n) {
		table, row = "sellers", seller
	}

	_, err = conn.Exec(ctx, "UPDATE "+table+" SET name = $1 WHERE id = $2", text, row)
	return id, err
}

// watchStaleness follows one document of the busy seller. Its age includes the time between two
// changes of the seller.
func (t *trial) watchStaleness(ctx context.Context, conn *pgx.Conn) error {
	if t.seller == 0 {
		return nil
	}

	began := time.Now().UnixMilli()
	var id int
	if err := conn.QueryRow(ctx, productOfSeller, t.seller).Scan(&id); err != nil {
		return err
	}

	return poll.Every(ctx, 500*time.Millisecond, func() (bool, error) {
		docs, err := t.documents(ctx, conn, id)
		for _, d := range docs {
			t.figures.stalest = max(t.figures.stalest, time.Since(time.UnixMilli(max(d.Sales, began))))
		}
		return false, err
	})
}

// watchCPU adds up the CPU time of kafkasync's backends. See also trial.onlyQueries.
func (t *trial) watchCPU(ctx context.Context, conn *pgx.Conn) error {
	const backends = "SELECT array_agg(pid) FROM pg_stat_activity " +
		"WHERE datname = current_database() AND usename IS NOT NULL AND application_name <> 'application' " +
		"AND NOT ($1 AND backend_type = 'walsender')"

	last := map[int]time.Duration{}
	first := true
	return poll.Every(ctx, 500*time.Millisecond, func() (bool, error) {
		var pids []int
		err := conn.QueryRow(ctx, backends, t.onlyQueries).Scan(&pids)

		for _, pid := range pids {
			if now, gone := machine.CPUTime(pid); gone == nil {
				if !first {
					t.figures.cpu += now - last[pid]
				}
				last[pid] = now
			}
		}

		first = false
		return false, err
	})
}

func (t *trial) rebuildNeighbour(ctx context.Context, _ *pgx.Conn) (err error) {
	for t.neighbour && err == nil {
		err = t.commandAndAwait(ctx, "rebuild", "slow")
	}
	return err
}

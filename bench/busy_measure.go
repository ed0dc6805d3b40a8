package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
)

// busyFigures collects the measurements of a case.
type busyFigures struct {
	transactions atomic.Int64
	edits        []time.Duration
	joined       []time.Duration // those of edits that were made to a seller
	stalest      time.Duration
	cpu          time.Duration
	samples      []soakSample
}

// measure runs the application, and returns the figures of the time in which it writes.
func (r *busyRun) measure(ctx context.Context) (string, error) {
	o := &r.bench.o.busy
	before, err := r.written(ctx)
	if err != nil {
		return "", err
	}
	var f busyFigures
	tasks := []busyTask{r.editAndWatch, r.watchCPU, r.watchStaleness, r.rebuildNeighbour, r.sampleResources}
	const clients = 4
	for _, w := range slices.Repeat(r.writers, clients) {
		tasks = append(tasks, func(ctx context.Context, conn *pgx.Conn, f *busyFigures) (err error) {
			for next := time.Now(); err == nil; f.transactions.Add(1) {
				next = next.Add(time.Duration(rand.ExpFloat64() * float64(clients*time.Second) / (float64(w.rate) * o.factor)))
				if err = sleep(ctx, time.Until(next)); err == nil {
					_, err = conn.Exec(ctx, w.sql())
				}
			}
			return err
		})
	}
	if err := r.runTasks(ctx, o.lasts, &f, tasks...); err != nil {
		return "", err
	}
	after, err := r.written(ctx)
	if r.soak {
		err = cmp.Or(err, checkLevelsOff(f.samples))
	}
	if slices.Sort(f.edits); len(f.edits) == 0 {
		return "", errors.New("no edit was made: want a longer -busy-for")
	}
	stalest := ""
	if r.seller > 0 {
		stalest = fmt.Sprintf("%.0f", f.stalest.Seconds())
	}
	joined := " | "
	if len(f.joined) > 0 {
		slices.Sort(f.joined)
		joined = fmt.Sprintf("%.0f | %.0f", milliseconds(percentile(f.joined, 50)), milliseconds(slices.Max(f.joined)))
	}
	return fmt.Sprintf("%.0f | %d | %.0f | %s | %.0f | %.0f | %s", float64(f.transactions.Load())/o.lasts.Seconds(), after-before, 100*f.cpu.Seconds()/o.lasts.Seconds(),
		stalest, milliseconds(percentile(f.edits, 50)), milliseconds(percentile(f.edits, 99)), joined), err
}

type busyTask func(context.Context, *pgx.Conn, *busyFigures) error

// errOver ends all tasks without an error.
var errOver = errors.New("the measurement is over")

// runTasks runs each task on a connection of its own, until the time is over or one fails.
func (r *busyRun) runTasks(ctx context.Context, lasts time.Duration, f *busyFigures, tasks ...busyTask) error {
	cfg := r.conn.Config()
	cfg.RuntimeParams["application_name"] = "application"
	running, end := context.WithCancelCause(ctx)
	defer end(nil)
	defer time.AfterFunc(lasts, func() { end(errOver) }).Stop()
	var all sync.WaitGroup
	for _, task := range tasks {
		all.Go(func() {
			conn, err := pgx.ConnectConfig(running, cfg)
			if err == nil {
				err = errors.Join(task(running, conn, f), conn.Close(ctx))
			}
			if err != nil {
				end(err)
			}
		})
	}
	if all.Wait(); !errors.Is(context.Cause(running), errOver) {
		return context.Cause(running)
	}
	return nil
}

// written returns how many documents the first store has written.
func (r *busyRun) written(ctx context.Context) (n int, err error) {
	if !r.bench.o.busy.table {
		return r.countWrites(ctx)
	}
	err = r.conn.QueryRow(ctx, "SELECT n_tup_upd FROM pg_stat_user_tables WHERE relname = $1", r.name).Scan(&n)
	return n, err
}

type busyDocument struct {
	ID           int
	Name, Seller string
	Sales        int64
}

func (r *busyRun) documents(ctx context.Context, conn *pgx.Conn, ids ...int) (docs []busyDocument, err error) {
	if r.bench.o.busy.table {
		err = conn.QueryRow(ctx, "SELECT jsonb_agg(t) FROM search."+r.name+" t WHERE id = ANY($1)", ids).Scan(&docs)
		return docs, err
	}
	body, _ := json.Marshal(map[string][]int{"ids": ids}) // integers always encode
	if body, err = r.sendRequest(ctx, http.MethodPost, "/_mget?_source_excludes=skus", body); err != nil {
		return nil, err
	}
	var found struct {
		Docs []struct {
			Source busyDocument `json:"_source"`
		}
	}
	err = json.Unmarshal(body, &found)
	for _, d := range found.Docs {
		docs = append(docs, d.Source)
	}
	return docs, err
}

// editAndWatch makes five edits a second, alternately to a document's own row and to its small
// seller, and times each until the target has it. An edit that has not arrived at the end counts
// with its age.
func (r *busyRun) editAndWatch(ctx context.Context, conn *pgx.Conn, f *busyFigures) error {
	type edit struct {
		text      string
		committed time.Time
		joined    bool
	}
	pending := map[int]edit{}
	record := func(e edit) {
		f.edits = append(f.edits, time.Since(e.committed))
		if e.joined {
			f.joined = append(f.joined, time.Since(e.committed))
		}
	}
	defer func() {
		for _, e := range pending {
			record(e)
		}
	}()
	for n, next := 0, time.Now(); ; {
		if time.Now().After(next) {
			n, next = n+1, time.Now().Add(200*time.Millisecond)
			text := fmt.Sprint("edit ", n)
			id, err := r.edit(ctx, conn, n, text)
			if err != nil {
				return fmt.Errorf("editing: %w", err)
			}
			pending[id] = edit{text, cmp.Or(pending[id].committed, time.Now()), r.editsSeller(n)}
		}
		// A read of an unrefreshed document slows the engine down, so many are polled less often.
		if err := sleep(ctx, min(200*time.Millisecond, time.Duration(max(1, len(pending)))*10*time.Millisecond)); err != nil {
			return err
		}
		if len(pending) == 0 {
			continue
		}
		docs, err := r.documents(ctx, conn, slices.Collect(maps.Keys(pending))...)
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
func (r *busyRun) editsSeller(n int) bool { return n%2 == 0 && r.tables[0] == "products" }

// edit makes the nth edit, and returns the ID of a document that shows it.
func (r *busyRun) edit(ctx context.Context, conn *pgx.Conn, n int, text string) (id int, err error) {
	seller := 2 + n%(busySellers(r.products)/2-2)
	if err := conn.QueryRow(ctx, productOfSeller, seller).Scan(&id); err != nil {
		return 0, err
	}
	table, row := r.tables[0], id
	if r.editsSeller(n) {
		table, row = "sellers", seller
	}
	_, err = conn.Exec(ctx, "UPDATE "+table+" SET name = $1 WHERE id = $2", text, row)
	return id, err
}

// watchStaleness follows one document of the busy seller. Its age includes the time between two
// changes of the seller.
func (r *busyRun) watchStaleness(ctx context.Context, conn *pgx.Conn, f *busyFigures) error {
	if r.seller == 0 {
		return nil
	}
	id, began := 0, time.Now().UnixMilli()
	if err := conn.QueryRow(ctx, productOfSeller, r.seller).Scan(&id); err != nil {
		return err
	}
	return pollEvery(ctx, 500*time.Millisecond, func() (bool, error) {
		docs, err := r.documents(ctx, conn, id)
		for _, d := range docs {
			f.stalest = max(f.stalest, time.Since(time.UnixMilli(max(d.Sales, began))))
		}
		return false, err
	})
}

// watchCPU adds up the CPU time of kafkasync's backends, including the walsender.
func (r *busyRun) watchCPU(ctx context.Context, conn *pgx.Conn, f *busyFigures) error {
	const backends = "SELECT array_agg(pid) FROM pg_stat_activity WHERE datname = current_database() AND usename IS NOT NULL AND application_name <> 'application'"
	last, first := map[int]time.Duration{}, true
	return pollEvery(ctx, 500*time.Millisecond, func() (bool, error) {
		var pids []int
		err := conn.QueryRow(ctx, backends).Scan(&pids)
		for _, pid := range pids {
			if now, gone := cpuTime(pid); gone == nil {
				if !first {
					f.cpu += now - last[pid]
				}
				last[pid] = now
			}
		}
		first = false
		return false, err
	})
}

func (r *busyRun) rebuildNeighbour(ctx context.Context, _ *pgx.Conn, _ *busyFigures) (err error) {
	for r.neighbour && err == nil {
		err = cmp.Or(r.storeCommand(ctx, "rebuild", "slow"), r.awaitStore(ctx, "slow"))
	}
	return err
}

package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"syscall"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
)

// runQuery builds every document in the database, and sends none.
func (r *largeRig) runQuery(ctx context.Context) error {
	return r.session.exec(ctx, fmt.Sprintf("SELECT sum(length(%s)) FROM (%s) q", r.dialect.toJSON, r.dialect.query))
}

// runScript streams the query into an index without refreshes: 5,000 documents in a request, and
// two requests at a time.
func (r *largeRig) runScript(ctx context.Context) error {
	x := index{r.engineURL, "script"}
	if _, err := x.sendRequest(ctx, http.MethodPut, "", []byte(`{"settings": {"refresh_interval": -1}}`)); err != nil {
		return err
	}

	pages := make(chan []byte, 2)
	errs := make([]error, 2)

	var senders sync.WaitGroup
	for n := range errs {
		senders.Go(func() {
			for page := range pages {
				_, err := x.sendRequest(ctx, http.MethodPost, "/_bulk?filter_path=errors", page)
				errs[n] = cmp.Or(errs[n], err)
			}
		})
	}

	var page []byte
	documents := 0
	sql := fmt.Sprintf("SELECT id, %s FROM (%s) q", r.dialect.toJSON, r.dialect.query)
	err := r.db.streamDocuments(ctx, sql, func(id int64, body []byte) error {
		page = fmt.Appendf(page, "{\"index\":{\"_id\":\"%d\"}}\n%s\n", id, body)
		if documents++; documents%5000 == 0 || documents == r.products {
			pages <- page
			page = nil
		}
		return nil
	})

	close(pages)
	senders.Wait()
	if err := errors.Join(append(errs, err)...); err != nil {
		return err
	}

	got, err := x.count(ctx, "*")
	if err == nil && got != r.products {
		err = fmt.Errorf("got %d documents, want %d", got, r.products)
	}
	return errors.Join(err, x.remove(ctx))
}

func (r *largeRig) load(ctx context.Context) (err error) {
	if r.node, err = r.start(ctx, "run", "--stores=false"); err != nil {
		return err
	}
	if r.stores, err = r.start(ctx, "stores"); err != nil {
		return err
	}
	return r.awaitAllDocuments(ctx)
}

// awaitAllDocuments searches as an application would, without forcing a refresh.
func (r *largeRig) awaitAllDocuments(ctx context.Context) error {
	return r.await(ctx, func() (bool, error) {
		body, err := r.sendRequest(ctx, http.MethodGet, "/_count", nil)
		if errors.Is(err, errNotFound) {
			return false, nil
		}

		var found struct{ Count int }
		err = errors.Join(err, json.Unmarshal(body, &found))
		return found.Count == r.products, err
	})
}

func (r *largeRig) runCommand(ctx context.Context, args ...string) error {
	if out, err := r.command(ctx, args...).CombinedOutput(); err != nil {
		return fmt.Errorf("running %v: %w\n%s", args, err, out)
	}
	return nil
}

func (r *largeRig) verify(ctx context.Context) error {
	return r.runCommand(ctx, "store", "verify", "search")
}

func (r *largeRig) waitStrictly(ctx context.Context) error {
	return r.runCommand(ctx, "store", "wait", "search", "--strict", "--timeout", largeTimeout.String())
}

func (r *largeRig) addColumn(ctx context.Context) error {
	if err := r.session.exec(ctx, "ALTER TABLE categories ADD COLUMN note text"); err != nil {
		return err
	}
	return r.waitStrictly(ctx)
}

// deleteFifth deletes documents all over the table, as another program would. An edit restores one,
// so the deletes need not be exact.
func (r *largeRig) deleteFifth(ctx context.Context) error {
	const path = "/_delete_by_query?refresh=true&scroll_size=10000&conflicts=proceed"
	_, err := r.sendRequest(ctx, http.MethodPost, path, []byte(`{"query": {"range": {"price": {"gte": 800}}}}`))
	return err
}

func (r *largeRig) storeStatus(ctx context.Context) (*api.Store, error) {
	var stores []api.Store
	code, err := r.program.callHTTPAPI(ctx, http.MethodGet, "/api/stores", nil, &stores)
	if err != nil || len(stores) != 1 {
		return nil, errors.Join(fmt.Errorf("got the status %d and %d stores, want one store", code, len(stores)), err)
	}
	return &stores[0], nil
}

// interruptPass kills the store process just before a pass saves its progress for the second time,
// which discards the most work.
func (r *largeRig) interruptPass(ctx context.Context) error {
	const killAfter = 115 * time.Second

	if err := r.session.exec(ctx, r.dialect.retype); err != nil {
		return err
	}

	var began time.Time
	err := r.await(ctx, func() (bool, error) {
		s, err := r.storeStatus(ctx)
		if err != nil {
			return false, err
		}

		pending := s.Reconciliation != nil && s.Reconciliation.Pending != ""
		if began.IsZero() && pending {
			began = time.Now()
		}
		return !began.IsZero() && (!pending || time.Since(began) >= killAfter), nil
	})
	if err != nil {
		return err
	}

	used, err := cpuTime(r.stores.PID())
	if err := errors.Join(err, r.stores.SignalAndWait(syscall.SIGKILL)); err != nil {
		return err
	}
	r.killedCPU += used

	if r.stores, err = r.start(ctx, "stores"); err != nil {
		return err
	}
	return r.waitStrictly(ctx)
}

func (r *largeRig) reindex(ctx context.Context) error {
	before, err := r.storeStatus(ctx)
	if err != nil {
		return err
	}
	if err := r.runCommand(ctx, "store", "rebuild", "search"); err != nil {
		return err
	}

	return r.await(ctx, func() (bool, error) {
		s, err := r.storeStatus(ctx)
		return err == nil && s.Generation != before.Generation, err
	})
}

// renameCategory counts the writes first, because each search would refresh the index.
func (r *largeRig) renameCategory(ctx context.Context) error {
	writesBefore, err := r.countWrites(ctx)
	if err != nil {
		return err
	}
	if err := r.session.exec(ctx, "UPDATE categories SET name = 'renamed' WHERE id = 1"); err != nil {
		return err
	}

	affected := r.products / 3
	return r.await(ctx, func() (bool, error) {
		if writes, err := r.countWrites(ctx); err != nil || writes-writesBefore < affected {
			return false, err
		}

		renamed, err := r.count(ctx, "category:renamed")
		return renamed == affected, err
	})
}

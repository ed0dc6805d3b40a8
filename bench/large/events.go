package large

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"syscall"
	"time"

	"github.com/kafkasync/kafkasync/bench/machine"
	"github.com/kafkasync/kafkasync/bench/search"
	"github.com/kafkasync/kafkasync/internal/control/api"
)

// runQuery builds every document in the database, and sends none.
func (s *store) runQuery(ctx context.Context) error {
	return s.session.Exec(ctx, fmt.Sprintf("SELECT sum(length(%s)) FROM (%s) q", s.toJSON, s.query))
}

// runScript streams the query into an index without refreshes: 5,000 documents in a request, and
// two requests at a time.
func (s *store) runScript(ctx context.Context) error {
	x := s.Named("script")
	if err := x.CreateWithoutRefresh(ctx); err != nil {
		return err
	}

	pages := make(chan []byte, 2)
	errs := make([]error, 2)

	var senders sync.WaitGroup
	for n := range errs {
		senders.Go(func() {
			for page := range pages {
				errs[n] = cmp.Or(errs[n], x.Bulk(ctx, page))
			}
		})
	}

	var page []byte
	documents := 0
	err := s.streamDocuments(ctx, fmt.Sprintf("SELECT id, %s FROM (%s) q", s.toJSON, s.query), func(id int64, body []byte) {
		page = fmt.Appendf(page, "{\"index\":{\"_id\":\"%d\"}}\n%s\n", id, body)
		documents++

		if documents%5000 == 0 || documents == s.products {
			pages <- page
			page = nil
		}
	})

	close(pages)
	senders.Wait()
	if err := errors.Join(append(errs, err)...); err != nil {
		return err
	}
	return errors.Join(x.CheckCount(ctx, "*", s.products), x.Remove(ctx))
}

func (s *store) load(ctx context.Context) error {
	if err := s.start(ctx, "run", "--stores=false"); err != nil {
		return err
	}
	if err := s.start(ctx, "stores"); err != nil {
		return err
	}
	return s.awaitAllDocuments(ctx)
}

// awaitAllDocuments searches as an application would, without forcing a refresh.
func (s *store) awaitAllDocuments(ctx context.Context) error {
	return s.await(ctx, func() (bool, error) {
		var found struct{ Count int }
		err := s.Get(ctx, "/_count", &found)
		if errors.Is(err, search.ErrNotFound) {
			return false, nil
		}
		return found.Count == s.products, err
	})
}

func (s *store) verify(ctx context.Context) error {
	return s.node.Run(ctx, "store", "verify", "search")
}

func (s *store) waitStrictly(ctx context.Context) error {
	return s.node.Run(ctx, "store", "wait", "search", "--strict", "--timeout", timeout.String())
}

func (s *store) addColumn(ctx context.Context) error {
	if err := s.session.Exec(ctx, "ALTER TABLE categories ADD COLUMN note text"); err != nil {
		return err
	}
	return s.waitStrictly(ctx)
}

// deleteFifth deletes documents all over the table, as another program would. An edit restores one,
// so the deletes need not be exact.
func (s *store) deleteFifth(ctx context.Context) error {
	const path = "/_delete_by_query?refresh=true&scroll_size=10000&conflicts=proceed"
	_, err := s.Post(ctx, path, []byte(`{"query": {"range": {"price": {"gte": 800}}}}`))
	return err
}

func (s *store) status(ctx context.Context) (*api.Store, error) {
	status, err := s.node.Store(ctx)
	if status == nil {
		return nil, cmp.Or(err, errors.New("the node reports no store"))
	}
	return status, nil
}

// interruptPass kills the store process just before a pass saves its progress for the second time,
// which discards the most work.
func (s *store) interruptPass(ctx context.Context) error {
	const killAfter = 115 * time.Second

	if err := s.session.Exec(ctx, s.retype); err != nil {
		return err
	}

	var began time.Time
	err := s.await(ctx, func() (bool, error) {
		status, err := s.status(ctx)
		if err != nil {
			return false, err
		}

		pending := status.Reconciliation != nil && status.Reconciliation.Pending != ""
		if began.IsZero() && pending {
			began = time.Now()
		}
		return !began.IsZero() && (!pending || time.Since(began) >= killAfter), nil
	})
	if err != nil {
		return err
	}

	used, err := machine.CPUTime(s.node.PID())
	if err := errors.Join(err, s.node.End(s.node.Newest(), syscall.SIGKILL)); err != nil {
		return err
	}
	s.killedCPU += used

	if err := s.start(ctx, "stores"); err != nil {
		return err
	}
	return s.waitStrictly(ctx)
}

func (s *store) reindex(ctx context.Context) error {
	before, err := s.status(ctx)
	if err != nil {
		return err
	}
	if err := s.node.Run(ctx, "store", "rebuild", "search"); err != nil {
		return err
	}

	return s.await(ctx, func() (bool, error) {
		status, err := s.status(ctx)
		return err == nil && status.Generation != before.Generation, err
	})
}

// renameCategory counts the writes first, because each search would refresh the index.
func (s *store) renameCategory(ctx context.Context) error {
	writesBefore, err := s.Writes(ctx)
	if err != nil {
		return err
	}
	if err := s.session.Exec(ctx, "UPDATE categories SET name = 'renamed' WHERE id = 1"); err != nil {
		return err
	}

	affected := s.products / 3
	return s.await(ctx, func() (bool, error) {
		if writes, err := s.Writes(ctx); err != nil || writes-writesBefore < affected {
			return false, err
		}

		renamed, err := s.Count(ctx, "category:renamed")
		return renamed == affected, err
	})
}

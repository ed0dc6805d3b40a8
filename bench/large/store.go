package large

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync/bench/database"
	"github.com/kafkasync/kafkasync/bench/machine"
	"github.com/kafkasync/kafkasync/bench/poll"
	"github.com/kafkasync/kafkasync/bench/program"
	"github.com/kafkasync/kafkasync/bench/report"
	"github.com/kafkasync/kafkasync/bench/rig"
	"github.com/kafkasync/kafkasync/bench/search"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

const (
	// name names the database, the pipeline and the index.
	name = "large"
	// timeout is how long one case may take.
	timeout = 3 * time.Hour
)

// store is the database, the index and the two processes that all cases share.
type store struct {
	search.Index
	dialect

	session   database.Session
	products  int
	enginePID int
	brokerPID int

	node      *program.Kafkasync // runs from the load on; the store process is its newest
	killedCPU time.Duration      // of the store processes that were killed
	rowsRead  int64              // at the end of the last case
}

// newStore writes the config file, and fills the tables.
func newStore(ctx context.Context, r *rig.Rig, products int) (_ *store, err error) {
	s := &store{
		// The edits cannot ask for the processes, which a case may replace meanwhile.
		Index:     search.Index{URL: r.EngineURL, Name: name, Alive: ctx.Err},
		dialect:   newDialect(r.DB),
		products:  products,
		enginePID: r.EnginePID,
		brokerPID: r.Kafka.PID(),
	}

	if err := s.configure(ctx, r, name, nil); err != nil {
		return nil, err
	}

	if err := s.server.CreateDatabase(ctx, name); err != nil {
		return nil, err
	}
	if s.session, err = s.connect(ctx); err != nil {
		return nil, err
	}

	if err = s.session.Exec(ctx, append(tablesSQL(products), s.finish...)...); err == nil {
		s.rowsRead, err = s.productsRead(ctx)
	}
	if err != nil {
		return nil, errors.Join(err, s.close(ctx))
	}
	return s, nil
}

// configure replaces the node with a new installation. keys are added to its pipeline.
func (s *store) configure(ctx context.Context, r *rig.Rig, pipeline string, keys program.Keys) (err error) {
	config := program.Config{
		Name:     pipeline,
		Pipeline: program.Keys{"source": r.DB.Source(name)},
		Stores: []program.Keys{{
			"name":       "search",
			"table":      s.table,
			"query":      s.query,
			"opensearch": program.Keys{"url": s.URL, "index": s.Name},
		}},
	}
	maps.Copy(config.Pipeline, keys)

	s.node, err = r.NewKafkasync(ctx, config)
	return err
}

// close leaves the database and the index to the end of their servers.
func (s *store) close(ctx context.Context) error {
	return errors.Join(s.session.Close(ctx), s.node.Kill())
}

// start starts a process, which outlives the context of its case.
func (s *store) start(ctx context.Context, args ...string) error {
	return s.node.Start(context.WithoutCancel(ctx), args...)
}

// await polls until done, or until a process has ended.
func (s *store) await(ctx context.Context, done func() (bool, error)) error {
	return s.node.Await(ctx, 500*time.Millisecond, done)
}

// measure runs a case. Once the store is loaded, products are edited meanwhile.
func (s *store) measure(ctx context.Context, e event) (c cost, err error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	if e.prepare != nil {
		if err := e.prepare(s, ctx); err != nil {
			return c, err
		}
	}

	before, err := s.usage()
	if err != nil {
		return c, err
	}

	stopEdits := func() (time.Duration, error) { return 0, nil }
	if len(s.node.Processes) > 0 {
		stopEdits = s.startEdits(ctx)
	}

	began := time.Now()
	runErr := e.run(s, ctx)
	took := time.Since(began)

	after, usageErr := s.usage()
	edit, editErr := stopEdits()
	if err := errors.Join(runErr, usageErr, editErr); err != nil {
		return c, err
	}

	rowsBefore := s.rowsRead
	s.rowsRead, err = s.productsRead(ctx)
	return cost{
		took:     took,
		database: after.database - before.database,
		engine:   after.engine - before.engine,
		broker:   after.broker - before.broker,
		program:  after.program - before.program,
		rowsRead: s.rowsRead - rowsBefore,
		edit:     edit,
		peak:     after.peak,
	}, err
}

// usage returns the CPU times and the peak memory so far.
func (s *store) usage() (used cost, err error) {
	used.database = machine.FamilyCPUTime(s.server.PID())
	if used.engine, err = machine.CPUTime(s.enginePID); err != nil {
		return used, err
	}
	if used.broker, err = machine.CPUTime(s.brokerPID); err != nil {
		return used, err
	}

	own, err := machine.ReadResources(slicesx.Map(s.node.Processes, (*devstack.Process).PID)...)
	used.program = s.killedCPU + own.CPU
	used.peak = own.Peak
	return used, err
}

// startEdits renames a random product every second, until stop returns their median latency.
func (s *store) startEdits(ctx context.Context) (stop func() (time.Duration, error)) {
	var latencies []time.Duration
	var stopped atomic.Bool
	ended := make(chan error, 1)

	go func() {
		session, err := s.connect(ctx)
		if err != nil {
			ended <- err
			return
		}

		err = poll.Every(ctx, time.Second, func() (bool, error) {
			took, err := s.edit(ctx, session)
			latencies = append(latencies, took)
			return stopped.Load(), err
		})
		ended <- errors.Join(err, session.Close(ctx))
	}()

	return func() (time.Duration, error) {
		stopped.Store(true)
		if err := <-ended; err != nil {
			return 0, fmt.Errorf("editing a product: %w", err)
		}
		return report.Percentile(latencies, 50), nil
	}
}

func (s *store) edit(ctx context.Context, session database.Session) (time.Duration, error) {
	id := 1 + rand.IntN(s.products)
	text := fmt.Sprintf("edit-%d.", rand.Int())
	if err := session.Exec(ctx, fmt.Sprintf("UPDATE products SET name = '%s' WHERE id = %d", text, id)); err != nil {
		return 0, err
	}

	committed := time.Now()
	err := s.AwaitText(ctx, id, text)
	return time.Since(committed), err
}

package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
)

const largeConfig = `
name: %[1]s
data_dir: %[2]s.data
http: {listen: %[3]q, token: %[4]s}
kafka: {brokers: [%[5]q]}
pipelines:
  - {name: %[1]s, source: %[6]s}
stores:
  - {name: search, table: %[7]s, query: %[8]q, opensearch: {url: %[9]q, index: %[1]s}}
`

// largeTimeout is how long one case may take.
const largeTimeout = 3 * time.Hour

// largeRig is the database, the index and the two processes of the part "large".
type largeRig struct {
	index

	db        largeDatabase
	dialect   largeDialect
	session   session
	products  int
	enginePID int

	program      *program
	node, stores *devstack.Process // nil until the load
	killedCPU    time.Duration     // of the store processes that were killed
	rowsRead     int64             // at the end of the last case
}

// newLargeRig fills the tables, and writes the config file.
func newLargeRig(ctx context.Context, b *bench, engine *devstack.OpenSearch) (_ *largeRig, err error) {
	r := &largeRig{index: index{engine.URL(), largeName}, db: b.db, dialect: b.db.largeDialect(), products: b.o.large, enginePID: engine.PID()}

	address, err := devstack.FreeAddress(ctx)
	if err != nil {
		return nil, err
	}

	file := filepath.Join(b.dir, largeName+".yaml")
	r.program = &program{binary: b.binary, file: file, address: address}
	d := &r.dialect
	text := fmt.Sprintf(largeConfig, largeName, file, address, token, b.kafka.Brokers(), d.source, d.table, d.query, r.engineURL)
	if err := errors.Join(os.WriteFile(file, []byte(text), 0o600), r.db.createLargeDatabase(ctx)); err != nil {
		return nil, err
	}

	if r.session, err = r.db.connectToLarge(ctx); err != nil {
		return nil, err
	}
	if err := r.fillTables(ctx); err != nil {
		return nil, errors.Join(err, r.session.close(ctx))
	}
	return r, nil
}

func (r *largeRig) fillTables(ctx context.Context) (err error) {
	for _, sql := range append(largeTablesSQL(r.products), r.dialect.finish...) {
		if err := r.session.exec(ctx, sql); err != nil {
			return fmt.Errorf("creating the tables: %w", err)
		}
	}

	r.rowsRead, err = r.db.productsRead(ctx)
	return err
}

// close leaves the database and the index to the end of their servers.
func (r *largeRig) close(ctx context.Context) error {
	err := r.session.close(ctx)
	for _, p := range r.processes() {
		err = errors.Join(err, p.SignalAndWait(syscall.SIGKILL))
	}
	return err
}

func (r *largeRig) processes() []*devstack.Process {
	return slices.DeleteFunc([]*devstack.Process{r.stores, r.node}, func(p *devstack.Process) bool { return p == nil })
}

func (r *largeRig) command(ctx context.Context, args ...string) *exec.Cmd {
	return exec.CommandContext(ctx, r.program.binary, append(args, "-c", r.program.file)...)
}

// start starts a process, which outlives the context of its case.
func (r *largeRig) start(ctx context.Context, args ...string) (*devstack.Process, error) {
	return devstack.StartProcess("kafkasync "+args[0], r.command(context.WithoutCancel(ctx), args...), r.program.file+"."+args[0]+".log")
}

// await polls until done, or until a process has ended.
func (r *largeRig) await(ctx context.Context, done func() (bool, error)) error {
	return pollEvery(ctx, 500*time.Millisecond, func() (bool, error) {
		for _, p := range r.processes() {
			if err := (process{p}).checkAlive(); err != nil {
				return false, err
			}
		}
		return done()
	})
}

// measure runs a case. Once the store is loaded, products are edited meanwhile.
func (r *largeRig) measure(ctx context.Context, c largeCase) (cost largeCost, err error) {
	ctx, cancel := context.WithTimeout(ctx, largeTimeout)
	defer cancel()

	if c.prepare != nil {
		if err := c.prepare(r, ctx); err != nil {
			return cost, err
		}
	}

	before, err := r.usage()
	if err != nil {
		return cost, err
	}

	stopEdits := func() (time.Duration, error) { return 0, nil }
	if r.node != nil {
		stopEdits = r.startEdits(ctx)
	}

	began := time.Now()
	runErr := c.run(r, ctx)
	took := time.Since(began)

	cost, usageErr := r.usage()
	edit, editErr := stopEdits()
	if err := errors.Join(runErr, usageErr, editErr); err != nil {
		return cost, err
	}

	rowsRead, err := r.db.productsRead(ctx)
	cost.took, cost.edit = took, edit
	cost.database -= before.database
	cost.engine -= before.engine
	cost.program -= before.program
	cost.rowsRead, r.rowsRead = rowsRead-r.rowsRead, rowsRead
	return cost, err
}

// usage returns the CPU times and the peak memory so far.
func (r *largeRig) usage() (used largeCost, err error) {
	if used.database, err = familyCPUTime(r.dialect.pid); err != nil {
		return used, err
	}
	if used.engine, err = cpuTime(r.enginePID); err != nil {
		return used, err
	}

	used.program = r.killedCPU
	for _, p := range r.processes() {
		cpu, cpuErr := cpuTime(p.PID())
		peak, peakErr := peakMemory(p.PID())
		if err := errors.Join(cpuErr, peakErr); err != nil {
			return used, err
		}

		used.program += cpu
		used.peak += peak
	}
	return used, nil
}

// startEdits renames a random product every second, until stop returns their median latency.
func (r *largeRig) startEdits(ctx context.Context) (stop func() (time.Duration, error)) {
	var latencies []time.Duration
	stopped, ended := make(chan struct{}), make(chan error, 1)

	go func() {
		s, err := r.db.connectToLarge(ctx)
		if err != nil {
			ended <- err
			return
		}

		err = pollEvery(ctx, time.Second, func() (bool, error) {
			took, err := r.edit(ctx, s)
			latencies = append(latencies, took)

			select {
			case <-stopped:
				return true, err
			default:
				return false, err
			}
		})
		ended <- errors.Join(err, s.close(ctx))
	}()

	return func() (time.Duration, error) {
		close(stopped)
		if err := <-ended; err != nil {
			return 0, fmt.Errorf("editing a product: %w", err)
		}
		return percentile(slices.Sorted(slices.Values(latencies)), 50), nil
	}
}

func (r *largeRig) edit(ctx context.Context, s session) (time.Duration, error) {
	id, text := 1+rand.IntN(r.products), fmt.Sprintf("edit-%d.", rand.Int())
	if err := s.exec(ctx, fmt.Sprintf("UPDATE products SET name = '%s' WHERE id = %d", text, id)); err != nil {
		return 0, err
	}

	committed := time.Now()
	err := r.awaitDocumentContains(ctx, &indexer{alive: ctx.Err}, id, text)
	return time.Since(committed), err
}

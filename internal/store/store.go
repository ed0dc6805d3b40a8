package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/route"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/wait"
	"github.com/kafkasync/kafkasync/source"
)

// Config holds the parts of a store.
type Config struct {
	Cluster, Name string // the names of the file and of the store
	Process       string // tells this process from the others
	Definition    record.Definition
	Siblings      []string // the names of all stores in the config file

	Brokers []string
	Kafka   map[string]string                                // properties of librdkafka
	Token   func(context.Context) (string, time.Time, error) // see consumer.Config
	Client  Client

	Documents func(source.Query) source.Documents
	// Columns returns the columns of a query's result.
	Columns  func(context.Context, source.Query) ([]source.ResultColumn, error)
	Encoding route.Encoding
	Target   Target
	// PassShare is the share of one connection's time that passes take, up to 1. 0 means record.DefaultShare.
	PassShare float64
	Budgets   *Budgets // of the pipeline
	// Examine looks at the query of the definition. No document is loaded with it while that finds an error. See ErrUnexamined.
	Examine func(ctx context.Context) ([]kafkasync.Finding, error)
	// Trace derives the dependencies of a query.
	Trace func(ctx context.Context, q source.Query) (*source.Trace, error)
	// Report sends a report to the leading node. It is called for one report at a time.
	Report func(ctx context.Context, r *record.Report) (record.Answer, error)
	// Listen returns once the leader has other news than these, or after the timeout: see api.ListenStore.
	Listen func(ctx context.Context, news int64, timeout time.Duration) error
	// CatchUp returns nil once the store has applied the messages of all earlier commits, and has
	// noticed all earlier DDL: see api.WaitStore.
	CatchUp func(ctx context.Context) error
	Logger  *slog.Logger
}

// Store is one entry under stores of the file.
type Store struct {
	cfg     Config
	started time.Time
	// writers holds a token for each batch that is being loaded or written.
	writers         chan struct{}
	editWriter      chan struct{} // one more token, for the edits that overtake a backlog
	pacer           *pacer        // of requested and regular passes
	backgroundPacer *pacer        // nil if background passes are off

	reporting wait.Mutex                    // held for a report, so that no answer replaces a newer one
	answer    atomic.Pointer[record.Answer] // the last one; it is not changed
	written   atomic.Uint64                 // see record.Report.Written
	caughtUp  atomic.Int64                  // see record.Report.CaughtUp
	analyzed  atomic.Int64                  // see record.Report.Analyzed
	step      wait.Signal                   // wakes the tasks that run afterReport

	mu         sync.Mutex
	fills      map[string]*fill  // by name; those that run
	lastErrors map[string]error  // by the task that has failed last time
	warnings   []kafkasync.Fault // about the query
	ofQueue    []kafkasync.Fault // the warnings of a Queue
	barred     error             // why the query of this process's file must not run; nil if it may
	trial      trial             // of this process's query, if it would overwrite the documents of another
	tried      bool              // the target has passed Try
}

const (
	// writersAtOnce is how many batches a store loads and writes at the same time. With maxBytes it bounds the memory for documents.
	writersAtOnce = 4
	// reportTimeout is how long a node may take to answer.
	reportTimeout = 15 * time.Second
	// fillReportEvery replaces record.ReportEvery during a fill, whose steps the leader takes when it gets a report.
	fillReportEvery = 200 * time.Millisecond
	// afterReport is the pause of a task that only looks into the leader's last answer: it runs after each attempt to report.
	afterReport time.Duration = 0
	// examineEvery is how often the query is examined again: indexes are dropped, and tables grow.
	examineEvery = 10 * time.Minute
)

// New returns a store; it starts nothing.
func New(cfg Config) *Store {
	s := &Store{cfg: cfg, writers: make(chan struct{}, writersAtOnce), fills: map[string]*fill{}, lastErrors: map[string]error{}, barred: errNotYet}
	s.pacer = newPacer(cmp.Or(cfg.PassShare, record.DefaultShare))
	if cfg.Budgets != nil && cfg.Budgets.background != nil {
		s.backgroundPacer = &pacer{budget: cfg.Budgets.background, burst: backgroundBurst, background: true}
	}
	s.editWriter, s.started = make(chan struct{}, 1), time.Now()
	s.answer.Store(&record.Answer{})
	return s
}

// Run keeps the store current until ctx ends. A target, a database or a node that is away only delays it.
func (s *Store) Run(ctx context.Context) error {
	var tasks sync.WaitGroup
	defer tasks.Wait()
	tasks.Go(func() { s.repeat(ctx, "test target", examineEvery, s.try) })
	tasks.Go(func() { s.repeat(ctx, "examine query", examineEvery, s.examine) })
	tasks.Go(func() { s.repeat(ctx, "delete old fills", afterReport, s.removeFormer) })
	tasks.Go(func() { s.repeat(ctx, "count new query", afterReport, s.tryQuery) })
	var reported time.Time
	s.repeat(ctx, "report", time.Millisecond, func(ctx context.Context) error {
		answer, err := s.report(ctx, record.Report{})
		switch {
		case err == nil:
			reported = time.Now()
		case s.cfg.Target.Marker == nil && time.Since(reported) > record.SilentAfter:
			// The leader takes this process for dead, and may begin a fill with another query. This target would take the writes of both.
			s.answer.Store(&record.Answer{})
		}
		s.arrange(ctx, &tasks) // also after an error: the answer to an event may have brought news
		if s.step.Broadcast(); err == nil {
			s.awaitNews(ctx, answer)
		}
		return err
	})
	return context.Cause(ctx)
}

// awaitNews returns when the next report is due.
func (s *Store) awaitNews(ctx context.Context, last *record.Answer) {
	pause, began := record.ReportEvery, time.Now()
	if last.Record.Served == nil || last.Record.Next != nil {
		pause = fillReportEvery
	}
	limited, cancel := context.WithTimeout(ctx, pause+record.ReportEvery)
	defer cancel()
	if last.News == 0 || s.cfg.Listen(limited, last.News, pause) != nil { // the next report tells whether the error lasts
		wait.For(ctx, pause-time.Since(began))
	}
}

// repeat runs a task until ctx ends, with a pause between two runs. The error of its last run is the last error that the store reports.
func (s *Store) repeat(ctx context.Context, task string, every time.Duration, run func(context.Context) error) {
	defer s.setLastError(task, nil)
	failing := false
	for attempts := (wait.Attempts{}); ; {
		began, step := time.Now(), s.step.Next()
		err := run(ctx)
		pause := wait.Aligned(every)
		if ctx.Err() != nil {
			return
		}
		s.setLastError(task, err)
		if failing && err == nil {
			s.cfg.Logger.InfoContext(ctx, "the store is no longer waiting: the task that was failing has succeeded", "task", task)
		}
		if failing = err != nil; !failing {
			attempts = wait.Attempts{}
		} else {
			var news bool
			if pause, news = attempts.Failed(err, began); news {
				s.cfg.Logger.WarnContext(ctx, "the store is waiting", "err", err)
			}
		}
		if pause == afterReport {
			select {
			case <-step:
			case <-ctx.Done():
				return
			}
		} else if !wait.For(ctx, min(pause, max(every, retryTimeout))) {
			return
		}
	}
}

// retryTimeout is the longest pause after an error of a task that runs often. The leader takes a process for dead after some more seconds.
const retryTimeout = 3 * time.Second

func (s *Store) setLastError(task string, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err == nil {
		delete(s.lastErrors, task)
		return
	}
	s.lastErrors[task] = err
}

// tell returns once the cluster has stored an event.
func (s *Store) tell(ctx context.Context, e record.Event) error {
	_, err := s.report(ctx, record.Report{Event: &e})
	return err
}

// report completes a report with the state of this process, and sends it.
func (s *Store) report(ctx context.Context, r record.Report) (*record.Answer, error) {
	s.reporting.Lock()
	defer s.reporting.Unlock()
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	s.describe(&r)
	answer, err := s.cfg.Report(ctx, &r)
	if err != nil {
		return nil, fmt.Errorf("reporting the store's status to the nodes: %w", err)
	}
	s.answer.Store(&answer)
	return &answer, nil
}

func (s *Store) describe(r *record.Report) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r.Process, r.Definition, r.Verifiable = s.cfg.Process, s.cfg.Definition, s.cfg.Target.Reader != nil
	r.Ready, r.Warnings, r.Fills = s.tried && s.barred == nil, slices.Concat(s.warnings, s.ofQueue), map[string]record.Progress{}
	may, held := s.mayReplace()
	r.Ready, r.Shrinks, r.PassShare = r.Ready && may, held, s.cfg.PassShare
	r.Analyzed, r.Started = new(s.analyzed.Load()), s.started
	r.Written, r.CaughtUp, r.Derives = s.written.Load(), s.caughtUp.Load(), s.cfg.Trace != nil
	var lastError error
	for _, name := range slices.Sorted(maps.Keys(s.fills)) {
		progress, err := s.fills[name].progress()
		r.Fills[name] = progress
		if check := s.fills[name].mapping.Load(); check != nil {
			r.Warnings = append(r.Warnings, check.warnings...)
		}
		var mistake *source.QueryError
		switch {
		case err == nil:
		case errors.Is(err, ErrLost) || errors.Is(err, errNotYet): // the leader, and the task that examines, say more of these
		case errors.As(err, &mistake) && s.fills[name].def.Query != s.cfg.Definition.Query: // there is nothing left to correct
			lastError = &kafkasync.Fault{What: "the previous query fails, so the documents are stale until the reindex with the " +
				"new query is complete", Fix: record.FixFilling}
		default:
			lastError = err
		}
	}
	for _, task := range slices.Sorted(maps.Keys(s.lastErrors)) {
		if task != "report" { // this report arrives, or nobody reads it
			lastError = cmp.Or(lastError, s.lastErrors[task])
		}
	}
	if lastError != nil {
		_, r.Held = errors.AsType[record.HoldError](lastError)
		_, r.Foreign = errors.AsType[foreignError](lastError)
		doing, fault := kafkasync.FaultOf(lastError)
		r.LastError = &kafkasync.Fault{What: shortened(doing+fault.Summary(), maxErrorBytes), Risk: fault.Risk, Fix: fault.Fix}
	}
}

// maxErrorBytes is how many bytes of an error are reported.
const maxErrorBytes = 2000

// arrange starts the fills of the last answer that this process can keep, and ends the others.
func (s *Store) arrange(ctx context.Context, tasks *sync.WaitGroup) {
	s.mu.Lock()
	defer s.mu.Unlock()
	known := &s.answer.Load().Record
	for name, f := range s.fills {
		if one := known.Fill(name); one == nil || one.Definition.Query != f.def.Query { // see takeOverQuery
			f.end()
			delete(s.fills, name)
		}
	}
	for _, one := range known.Fills() {
		d, own := &one.Definition, &s.cfg.Definition
		if s.fills[one.Name] != nil || d.Place != own.Place || d.Pipeline != own.Pipeline {
			continue
		}
		running, end := context.WithCancel(ctx)
		f := newFill(s, one, end)
		s.fills[one.Name] = f
		tasks.Go(func() { f.run(running) })
	}
}

// consumerOf returns the settings of a fill's consumer.
func (s *Store) consumerOf(f *record.Fill) consumer.Config {
	// The partitions of a process that was killed wait for the end of its session, which takes 45 s by default.
	properties := map[string]string{"session.timeout.ms": "10000"}
	maps.Copy(properties, s.cfg.Kafka)
	return consumer.Config{
		Brokers: s.cfg.Brokers, Kafka: properties, Token: s.cfg.Token,
		Topics: []string{f.Definition.Topic}, Name: record.Group(s.cfg.Cluster, s.cfg.Name, f.Name),
		Memory: 16 << 20, RetryMax: 5 * time.Second, Drain: 5 * time.Second, SkipForeign: true, Logger: s.cfg.Logger,
	}
}

// try finds out whether the target answers, and can keep documents.
func (s *Store) try(ctx context.Context) error {
	err := s.cfg.Target.Writer.Try(ctx, Document{})
	s.mu.Lock()
	defer s.mu.Unlock()
	s.tried = err == nil
	return err
}

// removeFormer deletes the documents of the fills that were replaced.
func (s *Store) removeFormer(ctx context.Context) error {
	answer := s.answer.Load()
	// Until the next fill has replaced it in place, the former fill's name proves who owns the target.
	if next := answer.Record.Next; !answer.InCharge || next != nil && next.Definition.InPlace && next.Stage == record.Planned {
		return nil
	}
	for _, name := range answer.Record.Former {
		if s.cfg.Target.Switch != nil {
			if err := s.removeOwn(ctx, answer, name); err != nil {
				return fmt.Errorf("deleting an old index of the store (fill %s): %w", name, err)
			}
		}
		if err := s.tell(ctx, record.Event{Fill: name, Removed: true}); err != nil {
			return err
		}
	}
	return nil
}

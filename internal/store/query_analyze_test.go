package store

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

var errConnectionLost = errors.New("the connection was lost")

// scriptedCheck runs a new store's task "examine query", whose results a test can change.
type scriptedCheck struct {
	*Store

	mu    sync.Mutex
	found []kafkasync.Finding
	err   error
	calls int
}

func withScriptedCheck(t *testing.T, firstErr error, test func(*testing.T, *scriptedCheck)) {
	synctest.Test(t, func(t *testing.T) {
		c := &scriptedCheck{Store: newFixture(t, 0).generation.store, err: firstErr}
		c.queryErr = errNotAnalyzed
		c.cfg.CheckQuery = func(context.Context) ([]kafkasync.Finding, error) {
			c.mu.Lock()
			defer c.mu.Unlock()

			c.calls++
			if c.err != nil {
				return nil, fmt.Errorf("%w: %w", ErrUnknownTables, c.err)
			}
			return c.found, nil
		}

		go c.repeatTask(t.Context(), taskKey{name: queryTask}, analysisInterval, (&queryChecker{store: c.Store}).checkIfDue)
		synctest.Wait()
		test(t, c)
	})
}

func (c *scriptedCheck) answer(err error, found ...kafkasync.Finding) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.found, c.err = found, err
}

// requireAfter checks the store's state after some time.
func (c *scriptedCheck) requireAfter(t *testing.T, d time.Duration, wantsRun bool, wantConditions int) {
	t.Helper()
	wait.For(t.Context(), d)
	synctest.Wait()

	why := c.whyQueryMustNotRun(c.cfg.Definition.Query)
	c.Store.mu.Lock()
	defer c.Store.mu.Unlock()
	if got := c.conditionsLocked(nil); (why == nil) != wantsRun || len(got) != wantConditions {
		t.Errorf("after %s: got the obstacle %v and %v, want to run = %t and %d conditions", d, why, got, wantsRun, wantConditions)
	}
}

func TestCheckQuery_PassingErrorDoesNotLiftGuard(t *testing.T) {
	withScriptedCheck(t, errConnectionLost, func(t *testing.T, c *scriptedCheck) {
		c.requireAfter(t, checkQueryInterval/2, false, 1)

		c.answer(nil, kafkasync.Finding{Severity: kafkasync.SeverityError, What: "it scans all rows"})
		c.requireAfter(t, 2*wait.MaxPause, false, 1)
		if got := c.whyQueryMustNotRun(c.cfg.Definition.Query); errors.Is(got, errNotAnalyzed) {
			t.Errorf("got %v, want the result of the analysis", got)
		}
	})
}

func TestCheckQuery_PassingErrorLeavesStatusAndStopsNothing(t *testing.T) {
	withScriptedCheck(t, nil, func(t *testing.T, c *scriptedCheck) {
		c.answer(errConnectionLost)
		c.requireAfter(t, checkQueryInterval, true, 1)

		c.answer(nil)
		c.requireAfter(t, 2*wait.MaxPause, true, 0)
	})
}

func TestCheckQuery_LastingErrorIsWarningUntilItEnds(t *testing.T) {
	for name, test := range map[string]struct {
		err   error
		takes time.Duration
	}{
		"a refusal": {err: &source.QueryError{Err: errors.New("permission denied for table pg_proc")}},
		"timeouts":  {err: errors.New("statement timeout"), takes: checkQueryInterval + 2*wait.MaxPause},
	} {
		t.Run(name, func(t *testing.T) {
			withScriptedCheck(t, test.err, func(t *testing.T, c *scriptedCheck) {
				c.requireAfter(t, test.takes, true, 1)

				c.answer(nil)
				c.requireAfter(t, analysisInterval+time.Second, true, 0)
			})
		})
	}
}

func TestCheckQuery_RunsSixTimesAnHour(t *testing.T) {
	withScriptedCheck(t, nil, func(t *testing.T, c *scriptedCheck) {
		c.requireAfter(t, time.Hour-time.Second, true, 0)
		if c.calls != 6 {
			t.Errorf("got %d checks, want 6", c.calls)
		}
	})
}

// fakeCatalog is a database in which each migration changes the version and the query's trace.
type fakeCatalog struct {
	*fixture

	analyzer   *analyzer
	migrations int
	analyses   int
	err        error

	hasVersion bool
	version    CatalogVersion // shared with other stores
}

func newFakeCatalog(t *testing.T) *fakeCatalog {
	c := &fakeCatalog{fixture: newFixture(t, 0), hasVersion: true}
	c.analyzer = &analyzer{gen: c.generation}

	cfg := &c.generation.store.cfg
	cfg.Trace = func(context.Context, source.Query) (*source.Trace, error) {
		c.analyses++
		return &source.Trace{Fingerprint: strconv.Itoa(c.migrations), Tables: []source.Dependency{{Table: "public.t"}}}, c.err
	}
	cfg.CatalogVersion = func(context.Context) CatalogVersion { return c.readVersion() }
	return c
}

func (c *fakeCatalog) readVersion() CatalogVersion {
	if time.Since(c.version.ReadAt) >= analysisInterval/2 {
		c.version = CatalogVersion{ReadAt: time.Now()}
		if c.hasVersion {
			c.version.Text = strconv.Itoa(c.migrations)
		}
	}
	return c.version
}

// runFor runs the task once a second, and returns the number of analyses.
func (c *fakeCatalog) runFor(d time.Duration) int {
	before := c.analyses
	for range d / time.Second {
		wait.For(c.t.Context(), time.Second)
		if err := c.run(c.t.Context(), c.analyzer.refreshDependencies); !errors.Is(err, c.err) {
			c.t.Fatalf("got %v, want %v", err, c.err)
		}
	}
	return c.analyses - before
}

func TestAnalysis_IsSkippedWhileCatalogIsUnchanged(t *testing.T) {
	for hasVersion, want := range map[bool]int{true: 3, false: 60} {
		synctest.Test(t, func(t *testing.T) {
			c := newFakeCatalog(t)
			c.hasVersion = hasVersion
			c.runFor(2 * time.Minute)

			if got := c.runFor(30 * time.Minute); got != want {
				t.Errorf("with a version = %t: got %d analyses in half an hour, want %d", hasVersion, got, want)
			}
		})
	}
}

func TestAnalysis_NoticesMigrationInTimeDespiteSharedVersion(t *testing.T) {
	for phase := time.Duration(0); phase < analysisInterval; phase += 3 * time.Second {
		synctest.Test(t, func(t *testing.T) {
			c := newFakeCatalog(t)
			c.runFor(2*time.Minute + phase)

			c.readVersion() // by another store
			c.migrations++
			c.runFor(analysisInterval)

			if got := c.Record.Live.Trace.Fingerprint; got != "1" {
				t.Errorf("in phase %s: got the fingerprint %q, want the new one", phase, got)
			}
		})
	}
}

func TestAnalysis_StoresNothingAfterPassingError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCatalog(t)
		c.err = errConnectionLost
		c.runFor(time.Minute)
		if got := c.Record.Live.Trace; got != nil {
			t.Errorf("got %+v, want no dependencies yet", got)
		}

		c.err = nil
		c.runFor(time.Second)
		if got := c.Record.Live.Trace; got == nil || len(got.Volatile) > 0 {
			t.Errorf("got %+v, want the result of the analysis", got)
		}
	})
}

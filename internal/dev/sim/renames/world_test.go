package renames

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/database"
	"github.com/kafkasync/kafkasync/internal/control/node"
	"github.com/kafkasync/kafkasync/internal/dev/sim"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// items is the table of the sim.Database that the tests give other names.
const items = "public.items"

// world is one node, and a catalog in which the table items can be renamed.
type world struct {
	*sim.Cluster

	rules string

	mu       sync.Mutex
	name     string // of items; "" if it was dropped
	views    []string
	state    source.PipelineState // of the last run
	selector source.Selector
}

// run starts a scenario once the initial snapshot is published. name is that of items.
func run(t *testing.T, name, rules string, scenario func(w *world)) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{Cluster: sim.NewClusterOf(t, []string{"a"}, "tables: ["+rules+"]"), rules: rules, name: name}
		defer w.Shutdown()

		w.PrepareNode = func(parts *node.Dependencies) {
			open := parts.NewSource
			parts.NewSource = func(c *config.Config, p config.Pipeline, sel source.Selector, skips bool, log *slog.Logger) (database.Source, error) {
				db, err := open(c, p, sel, skips, log)
				return renamingSource{db, w, sel}, err
			}
		}

		w.Start("a")
		w.settle()
		scenario(w)
	})
}

// settle waits until the node has done all that the events so far will cause.
func (w *world) settle() {
	w.T.Helper()
	sim.Sleep(90 * time.Second)
	w.Await(20*time.Minute, "a pipeline that streams, and no gap", func(s api.Status) bool { return sim.IsStreaming(s) && len(s.Gaps) == 0 })
}

// restart starts the node again, with other rules.
func (w *world) restart(rules string) {
	w.T.Helper()
	if err := w.Stop("a"); err != nil {
		w.T.Fatal(err)
	}

	w.Config = strings.Replace(w.Config, w.rules, rules, 1)
	w.rules = rules
	w.Start("a")
	w.settle()
}

func (w *world) currentName() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.name
}

func (w *world) setViews(names ...string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.views = names
}

// rename renames items, and stores that as a source does. The name "" drops the table.
func (w *world) rename(to string) {
	w.T.Helper()
	w.mu.Lock()
	from, state, selector := w.name, w.state, w.selector
	w.mu.Unlock()

	if to != "" {
		if err := state.(source.RenameObserver).ObserveRename(w.T.Context(), from, to); err != nil {
			w.T.Fatal(err)
		}
	}

	w.mu.Lock()
	w.name = to
	w.mu.Unlock()

	covered := slicesx.Map(state.CapturedTables(), func(c source.Coverage) source.Coverage {
		if c.Table != from {
			return c
		}

		c = c.WithTableDropped(time.Now(), w.DB.EndPosition())
		c.RenamedTo = to
		if to == "" {
			c.DropState = source.DropDue
		}
		return c
	})
	if err := w.listItems(w.T.Context(), state, selector, covered); err != nil {
		w.T.Fatal(err)
	}
}

// listItems stores a list of captured tables, to which it adds items if that has a rule.
func (w *world) listItems(ctx context.Context, state source.PipelineState, selector source.Selector, covered []source.Coverage) error {
	name := w.currentName()
	isListed := func(c source.Coverage) bool { return c.Table == name && !c.IsDropped() }

	var gaps []source.Gap
	if name != "" && selector.Captures(name) && !slices.ContainsFunc(covered, isListed) {
		covered = slices.DeleteFunc(covered, func(c source.Coverage) bool { return c.Table == name })
		covered = append(covered, source.Coverage{Table: name, ID: name})
		gaps = []source.Gap{{Table: name, To: w.DB.EndPosition(), Cause: "the table is new"}}
	}
	return state.SaveCapturedTables(ctx, covered, gaps)
}

// count returns how many messages of a table a topic has, among those that match.
func (w *world) count(topic, table string, matches func(kafkasync.Message) bool) int {
	return len(slicesx.Filter(w.Kafka.Records(), func(m kafkasync.Message) bool { return m.Topic == topic && m.Table == table && matches(m) }))
}

// insert commits a row, and returns a test for its messages.
func (w *world) insert() func(kafkasync.Message) bool {
	w.Insert(1)
	key := strconv.FormatInt(w.LastID, 10)
	sim.Sleep(time.Second)
	return func(m kafkasync.Message) bool { return string(m.Key) == key && m.Sweep == 0 }
}

func (w *world) expectCount(topic, table string, matches func(kafkasync.Message) bool, want int) {
	w.T.Helper()
	if got := w.count(topic, table, matches); got != want {
		w.T.Errorf("got %d such messages of %s in the topic %s, want %d", got, table, topic, want)
	}
}

// expectProblems requires one warning for each text, and no other.
func (w *world) expectProblems(texts ...string) {
	w.T.Helper()
	warnings := w.Status().Pipelines[0].Warnings
	if len(warnings) != len(texts) {
		w.T.Fatalf("got the warnings %+v, want %q", warnings, texts)
	}

	for i, text := range texts {
		w.ExpectText("the warning", warnings[i].Error(), text)
	}
}

// renamingSource shows items under its current name.
type renamingSource struct {
	database.Source

	w        *world
	selector source.Selector
}

func (s renamingSource) Tables() []string {
	return slicesx.Filter([]string{s.w.currentName(), "public.order_lines"}, s.selector.Captures)
}

func (w *world) isView(name string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Contains(w.views, name)
}

func (s renamingSource) ViewsOf(_ context.Context, tables map[string]string) ([]string, error) {
	return slicesx.Filter(slices.Collect(maps.Keys(tables)), s.w.isView), nil
}

func (s renamingSource) NamesInUse(_ context.Context, names []string) ([]string, error) {
	return slicesx.Filter(names, func(name string) bool { return s.w.isView(name) || name == s.w.currentName() }), nil
}

func (s renamingSource) PrepareFirstStart(ctx context.Context, state source.PipelineState) (source.Position, error) {
	at, err := s.Source.PrepareFirstStart(ctx, keptList{state})
	if err != nil || len(state.CapturedTables()) > 0 {
		return at, err
	}

	covered := slicesx.Map(s.Tables(), func(name string) source.Coverage { return source.Coverage{Table: name, ID: name} })
	return at, state.SaveCapturedTables(ctx, covered, nil)
}

// keptList ignores the list of a sim.Database, which knows no other names.
type keptList struct{ source.PipelineState }

func (keptList) SaveCapturedTables(context.Context, []source.Coverage, []source.Gap) error {
	return nil
}

func (s renamingSource) Open(ctx context.Context, from source.Position, state source.PipelineState) (source.Stream, error) {
	s.w.mu.Lock()
	s.w.state, s.w.selector = state, s.selector
	s.w.mu.Unlock()

	if err := s.w.listItems(ctx, state, s.selector, state.CapturedTables()); err != nil {
		return nil, err
	}

	stream, err := s.Source.Open(ctx, from, state)
	return renamingStream{stream, s}, err
}

// label gives the rows of items their table's name, and removes those that no rule captures.
func (s renamingSource) label(b *source.Batch) {
	for i := range b.Changes {
		if c := &b.Changes[i]; c.Table.Name == items {
			c.Table = new(*c.Table)
			c.Table.Name = s.w.currentName()
		}
	}
	b.Changes = slices.DeleteFunc(b.Changes, func(c source.Change) bool { return !s.selector.Captures(c.Table.Name) })
}

type renamingStream struct {
	source.Stream

	of renamingSource
}

func (s renamingStream) Next(ctx context.Context, b *source.Batch) error {
	defer s.of.label(b)
	return s.Stream.Next(ctx, b)
}

func (s renamingSource) Read(ctx context.Context) (source.Reader, error) {
	reader, err := s.Source.Read(ctx)
	return renamingReader{reader, s}, err
}

type renamingReader struct {
	source.Reader

	of renamingSource
}

func (r renamingReader) Next(ctx context.Context, page source.Page, b *source.Batch) (source.Progress, error) {
	switch page.Table {
	case r.of.w.currentName():
		page.Table = items
	case items:
		return source.Progress{}, &kafkasync.Fault{Class: kafkasync.Wait, What: "the table does not exist"}
	}

	defer r.of.label(b)
	return r.Reader.Next(ctx, page, b)
}

func (r renamingReader) BuildRowWithZeroKey(ctx context.Context, table string, b *source.Batch) error {
	if table == r.of.w.currentName() {
		table = items
	}

	defer r.of.label(b)
	return r.Reader.BuildRowWithZeroKey(ctx, table, b)
}

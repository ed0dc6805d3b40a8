package backfill_test

import (
	"context"
	"errors"
	"fmt"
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
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

const (
	items = "public.items"
	lines = "public.lines"

	recentKey = "7" // the key of a recently changed row
)

// simulation simulates a database, a topic and the cluster's state, in the virtual time of a
// synctest bubble.
type simulation struct {
	mu sync.Mutex

	tables     map[string][]int64           // ids, in order
	last       *source.Table                // of the last row read; a new pointer means a new plan
	columns    []string                     // of every table
	readErr    error                        // returned when a page of items is read
	refused    string                       // a condition that the server rejects
	refusal    error                        // the error for that condition
	timesOut   func(p source.Page) bool     // reports whether a page times out; nil: none does
	timeouts   int                          // number of such pages
	shapes     map[string]string            // the table's columns, by the last key of each page
	readTime   func(rows int) time.Duration // time to read a page; nil: none
	search     time.Duration                // time to search all rows of a condition
	pageLimit  int                          // rows per page if the rows are large; 0: no limit
	discarded  int                          // rows sent past the end of a page, and discarded
	openFor    time.Duration                // how long transactions stay open
	connectErr error                        // returned for a new connection
	pages      int                          // number of pages that were read
	searches   int                          // pages that needed a search
	// read holds, by id, the sequence number that a change would have got when the row was last
	// read.
	read map[string]int64

	seq       int64
	messages  []kafkasync.Message
	times     []time.Time // when each message arrived
	swept     int         // number of the messages that are sweeps of items
	behind    time.Duration
	created   uint64        // rows that changes have created
	failEvery int           // every n-th call of Publish fails; 0: none
	calls     int           // number of calls of Publish
	perRow    time.Duration // time to publish a row
	noSweep   bool          // a sweep cannot be published yet
	maxAge    time.Duration // rows that were read longer ago cannot be published; 0: no limit
	early     error         // a row was read before its number was reserved

	logLag  time.Duration // how long the stream takes to publish the log's present end
	logAsks int           // number of waits for that

	counts map[string]source.RowCount // a table without an entry is known to be empty
	view   backfill.View
	lastID uint64
	closed []source.Gap
}

func newSimulation(rows int) *simulation {
	w := &simulation{
		tables: map[string][]int64{}, read: map[string]int64{}, shapes: map[string]string{},
		columns: []string{"id"}, seq: 1000, counts: map[string]source.RowCount{},
	}
	w.refusal = &kafkasync.Fault{Class: kafkasync.Stop, What: "the condition cannot be used"}

	for i := range rows {
		w.tables[items] = append(w.tables[items], int64(i+1))
	}
	w.view.Covered = []source.Coverage{{Table: items}, {Table: lines}}
	return w
}

func gap(table string) source.Gap {
	return source.Gap{Table: table, From: "3", To: "9", Cause: "a test"}
}

// run starts a Runner, and returns a function that stops it as a failover would.
func (s *simulation) run(t *testing.T, change func(*backfill.Config)) (end func()) {
	t.Helper()
	router, err := route.New("shop", []route.Rule{{Match: "public.*"}}, route.Encoding{})
	if err != nil {
		t.Fatal(err)
	}

	cfg := backfill.Config{
		Source: s, Router: router, Repository: s, Mode: backfill.All,
		Logger:  slog.New(slog.DiscardHandler),
		Refresh: func(string) time.Duration { return 0 },
		Again:   func(err error) bool { return errors.Is(err, errAgain) },
	}
	if change != nil {
		change(&cfg)
	}

	runner, err := backfill.New(cfg)
	if err != nil {
		t.Fatal(err)
	}

	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- runner.Run(ctx, outlet{s}) }()
	return sync.OnceFunc(func() {
		cancel()
		if err := <-done; !errors.Is(err, context.Canceled) {
			t.Errorf("got %v, want the run to end with its context", err)
		}
	})
}

var errAgain = errors.New("read it again")

// The database.

func (s *simulation) Read(context.Context) (source.Reader, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return reader{s}, s.connectErr
}

type reader struct{ *simulation }

func (r reader) Close() error { return nil }

func (r reader) AwaitOpenTransactions(ctx context.Context) error {
	r.mu.Lock()
	d := r.openFor
	r.mu.Unlock()

	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (r reader) Next(_ context.Context, page source.Page, b *source.Batch) (source.Progress, error) {
	if r.timesOut != nil && r.timesOut(page) {
		advance(time.Minute)
		r.mu.Lock()
		defer r.mu.Unlock()
		r.timeouts++
		return source.Progress{Last: page.After}, fmt.Errorf("reading: %w", context.DeadlineExceeded)
	}

	began := time.Now()
	if r.readTime != nil {
		advance(r.readTime(page.Limit))
	}
	if page.Indexed {
		advance(r.search)
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	r.pages++
	if page.Indexed {
		r.searches++
	}

	b.Reset()
	p := source.Progress{
		Last: page.After, Shape: fmt.Sprint(r.columns), Total: int64(len(r.tables[page.Table])),
		Took: time.Since(began),
	}
	if r.readErr != nil && page.Table == items {
		return p, r.readErr
	}
	if page.Where != "" && page.Where == r.refused {
		return p, r.refusal
	}
	if page.After != "" && r.shapes[page.After] != p.Shape {
		return p, errors.New("the table has another key by now")
	}

	after := number(page.After) // 0 for the first page
	first, _ := slices.BinarySearch(r.tables[page.Table], after+1)
	for _, id := range r.tables[page.Table][first:] {
		p.More = r.pageLimit > 0 && p.Read == r.pageLimit
		if p.More || p.Read == page.Limit {
			break
		}
		p.Read, p.Last = p.Read+1, strconv.FormatInt(id, 10)
		if end, is := strings.CutPrefix(page.Where, "id <= "); is && number(end) < id {
			continue
		}
		b.Changes = append(b.Changes, r.row(page.Table, id))
		if r.pageLimit > 0 {
			b.CopyToArena(make([]byte, source.MaxBatchBytes/r.pageLimit+1))
		}
		r.read[p.Last] = r.seq
	}

	if p.More {
		r.discarded += min(page.Limit, len(r.tables[page.Table])) - p.Read
	}
	r.shapes[p.Last] = p.Shape
	return p, nil
}

func number(text string) int64 {
	n, _ := strconv.ParseInt(text, 10, 64)
	return n
}

func (reader) PlanTables(context.Context, []string) {}

func (r reader) WhereUpToCurrentLastRow(_ context.Context, table string) (where, shape string, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if ids := r.tables[table]; len(ids) > 0 {
		where = fmt.Sprintf("id <= %d", ids[len(ids)-1])
	}
	return where, fmt.Sprint(r.columns), nil
}

func (r reader) BuildRowWithZeroKey(_ context.Context, table string, b *source.Batch) error {
	b.Changes = append(b.Changes[:0], r.row(table, 0))
	return nil
}

func (s *simulation) row(table string, id int64) source.Change {
	if s.last == nil || s.last.Name != table {
		s.last = &source.Table{Name: table, Columns: []string{"id"}, PrimaryKey: []string{"id"}}
	}
	return source.Change{
		Table: s.last,
		Op:    kafkasync.Refreshed, Committed: time.Now(),
		New: []source.Value{{Kind: source.Int, Bytes: strconv.AppendInt(nil, id, 10)}},
	}
}

// Kafka.

type outlet struct{ *simulation }

func (o outlet) ReserveSequenceNumbers(_ context.Context, n int64) (int64, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.seq += n
	return o.seq - n, nil
}

func (o outlet) Publish(ctx context.Context, messages []kafkasync.Message, over time.Duration) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}

	o.mu.Lock()
	took := time.Duration(len(messages)) * o.perRow
	o.mu.Unlock()
	advance(max(took, over))

	o.mu.Lock()
	defer o.mu.Unlock()
	o.calls++
	if o.failEvery > 0 && o.calls%o.failEvery == 0 {
		return errAgain
	}
	if o.noSweep && slices.ContainsFunc(messages, func(m kafkasync.Message) bool { return m.Sweep > 0 }) {
		return errAgain
	}
	if o.maxAge > 0 &&
		slices.ContainsFunc(messages, func(m kafkasync.Message) bool { return time.Since(m.Committed) > o.maxAge }) {
		return errAgain
	}

	for _, m := range messages {
		if read, is := o.read[string(m.Key)]; is && m.Seq >= read {
			o.early = fmt.Errorf("row %s was read before its number %d was reserved: "+
				"a change from between would lose against it", m.Key, m.Seq)
			return o.early
		}
		m.Key = slices.Clone(m.Key) // the page's memory is reused
		o.messages, o.times = append(o.messages, m), append(o.times, time.Now())
		if m.Table == items && m.Sweep > 0 {
			o.swept++
		}
	}
	return nil
}

func (outlet) Restarted() time.Time { return time.Time{} }

func (o outlet) IsRowAwaitingDelayMessage(m *kafkasync.Message) bool {
	return string(m.Key) == recentKey
}

func (o outlet) PublishedInsertCount(string) uint64 {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.created
}

func (o outlet) RowCount(table string) source.RowCount {
	o.mu.Lock()
	defer o.mu.Unlock()
	if count, ok := o.counts[table]; ok {
		return count
	}
	return measured(0)
}

func (o outlet) RestartRowCounts(_ context.Context, counts map[string]source.RowCount) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	maps.Copy(o.counts, counts)
	return nil
}

func (o outlet) ReplicationLag() time.Duration {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.behind
}

func (o outlet) AwaitLogEnd(ctx context.Context) error {
	o.mu.Lock()
	lag := o.logLag
	o.logAsks++
	o.mu.Unlock()

	wait.For(ctx, lag)
	return context.Cause(ctx)
}

func (o outlet) AwaitGaps(ctx context.Context) error { return o.AwaitLogEnd(ctx) }

// The cluster.

func (s *simulation) View() backfill.View {
	s.mu.Lock()
	defer s.mu.Unlock()
	return backfill.View{
		Backfills: slices.Clone(s.view.Backfills), Gaps: slices.Clone(s.view.Gaps),
		Covered: s.view.Covered,
	}
}

func (s *simulation) Save(_ context.Context, one backfill.Backfill, closed []source.Gap) (backfill.Backfill, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	at := slices.IndexFunc(s.view.Backfills, func(o backfill.Backfill) bool { return o.ID == one.ID })
	switch {
	case one.ID != 0 && (at < 0 || s.view.Backfills[at].Revision != one.Revision):
		return one, backfill.ErrChanged
	case one.ID != 0 && one.State == "":
		s.view.Backfills = slices.Delete(s.view.Backfills, at, at+1)
	case one.ID != 0:
		one.Revision++
		s.view.Backfills[at] = one
	case one.State != "":
		s.lastID++
		one.ID, one.Revision = s.lastID, 1
		s.view.Backfills = append(s.view.Backfills, one)
	}

	s.closed = append(s.closed, closed...)
	s.view.Gaps = slices.DeleteFunc(s.view.Gaps, func(g source.Gap) bool { return slices.Contains(closed, g) })
	return one, nil
}

// publishedCount returns the number of published messages.
func (s *simulation) publishedCount() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.messages)
}

// reads returns the number of pages that were read.
func (s *simulation) reads() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.pages
}

// touch stores a backfill of the touched items that match a condition.
func (s *simulation) touch(t *testing.T, where string) {
	t.Helper()
	err := backfill.QueueTouchBackfill(t.Context(), s, new(route.Router), route.TouchQuery{Table: items, Where: where})
	if err != nil {
		t.Fatal(err)
	}
}

// setState sets the state of the only backfill, as an operator would.
func (s *simulation) setState(t *testing.T, state backfill.State) {
	t.Helper()
	one := s.View().Backfills[0]
	one.State = state
	if _, err := s.Save(t.Context(), one, nil); err != nil {
		t.Fatal(err)
	}
}

// advance advances the bubble's virtual time.
func advance(d time.Duration) { time.Sleep(d) } //nolint:forbidigo // no real time

// waitFor advances the bubble's virtual time until the condition holds.
func (s *simulation) waitFor(t *testing.T, limit time.Duration, what string, is func() bool) {
	t.Helper()
	began := time.Now()
	for end := began.Add(limit); ; advance(max(10*time.Millisecond, time.Since(began)/200)) {
		synctest.Wait()
		s.mu.Lock()
		done := is()
		s.mu.Unlock()
		if done {
			return
		}
		if time.Now().After(end) {
			t.Fatalf("%s: not within %s; %d messages, %+v; %v", what, limit, len(s.messages), s.View(), s.early)
		}
	}
}

// checkAllRowsThenSweep checks the messages of a backfill of all items, starting at index from.
// Every row must be followed by a sweep whose sequence number was reserved before those of all
// rows.
func (s *simulation) checkAllRowsThenSweep(from int) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	sweep := slices.IndexFunc(s.messages[from:], func(m kafkasync.Message) bool {
		return m.Table == items && m.Sweep > 0
	})
	if sweep < 0 {
		return fmt.Errorf("got no sweep in %d messages, want one", len(s.messages)-from)
	}

	since := s.messages[from+sweep].Sweep
	published := map[string]bool{}
	for _, m := range s.messages[from : from+sweep] {
		if m.Seq > since {
			published[string(m.Key)] = true
		}
	}

	for _, id := range s.tables[items] {
		if !published[strconv.FormatInt(id, 10)] {
			return fmt.Errorf("the sweep came, and row %d has not", id)
		}
	}
	return nil
}

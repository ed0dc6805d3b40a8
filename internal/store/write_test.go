package store

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/bits"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/dev/memtest"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/internal/store/write"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// writeFixture is an in-memory table, target and leader. Special row values inject failures: see
// Load and Write.
type writeFixture struct {
	sourcetest.PlainDocuments

	rows       map[string]string
	docs       map[string]target.Document
	record     record.Record
	generation *generation
	awaited    []source.Commit
	largest    int // bytes in one Write
	leaderErr  error
	failing    error // the target's error
	loading    time.Duration
}

func newWriteFixture(rows map[string]string) *writeFixture {
	s := &writeFixture{rows: rows, docs: map[string]target.Document{}}
	d := record.Definition{Pipeline: "shop", Table: "public.t"}
	s.record.StartReindexIfNeeded(d, time.Now())

	store := New(Config{
		Definition: d, Documents: func(source.Query) source.Documents { return s },
		Target: target.Target{Writer: s}, Logger: slog.New(slog.DiscardHandler),
		Report: func(_ context.Context, r *record.Report) (record.Answer, error) {
			if r.Event != nil && s.leaderErr == nil {
				s.record.ApplyStoreEvent(r.Event, time.Now())
			}
			return record.Answer{Record: s.record, Seq: 100}, s.leaderErr
		},
	})

	store.leader.answer.Store(&record.Answer{Record: s.record})
	store.queryErr = nil
	store.cfg.Client.Ends = func(context.Context, consumer.Config) ([]rdkafka.PartitionOffsets, error) {
		return nil, nil
	}
	store.cfg.Client.Barrier = func(context.Context, consumer.Config) error { return nil }
	s.generation = newGeneration(store, s.record.Next, func() {})
	return s
}

func (f *writeFixture) AwaitVisible(_ context.Context, commits []source.Commit) error {
	f.awaited = append(f.awaited, commits...)
	return nil
}

func (f *writeFixture) Load(ctx context.Context, keys []string, each func(int, []source.Field, error) error) error {
	wait.For(ctx, f.loading)
	slow := 0
	for i, key := range keys {
		row, exists := f.rows[key]
		if !exists {
			continue
		}

		// As in package documents, each halving of the keys costs a timeout, and five consecutive
		// slow rows are a fault.
		if row == "slow" {
			wait.For(ctx, 5*time.Second*time.Duration(bits.Len(uint(len(keys)))))
			slow++
			if slow == 5 {
				return errors.New("the query is slow")
			}
			if err := each(i, nil, errors.New("slow")); err != nil {
				return err
			}
			continue
		}

		slow = 0
		if row == "panic" {
			panic("index out of range")
		}
		err := each(i, []source.Field{{Name: "name", Value: source.Value{Kind: source.Text, Bytes: []byte(row)}}}, nil)
		if row == "twice" && err == nil {
			err = each(i, nil, errors.New("several rows"))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (f *writeFixture) KeysOnly() source.Documents { return f }

func (f *writeFixture) Keys(context.Context, string, int) ([]string, string, error) {
	return nil, "", nil
}

func (f *writeFixture) Write(_ context.Context, _ string, docs []target.Document) (map[string]error, error) {
	if f.failing != nil {
		return nil, f.failing
	}

	rejected, size := map[string]error{}, 0
	for _, d := range docs {
		size += len(d.Body)
		switch {
		case strings.Contains(string(d.Body), "ugly"):
			rejected[d.ID] = errors.New("ugly")
		case d.Body == nil:
			delete(f.docs, d.ID)
		default:
			f.docs[d.ID] = d
		}
	}

	f.largest = max(f.largest, size)
	return rejected, nil
}

func (f *writeFixture) DeleteBelowVersion(_ context.Context, _ string, version int64) error {
	maps.DeleteFunc(f.docs, func(_ string, d target.Document) bool { return d.Version < version })
	return nil
}

func (f *writeFixture) TryWrite(context.Context, target.Document) error { return nil }

func (f *writeFixture) handle(t *testing.T, batch ...kafkasync.Message) {
	t.Helper()
	if err := f.generation.handleAlone(t.Context(), batch); err != nil {
		t.Fatal(err)
	}
}

func (f *writeFixture) requireDocuments(t *testing.T, want string) {
	t.Helper()

	var all []string
	for _, id := range slices.Sorted(maps.Keys(f.docs)) {
		all = append(all, fmt.Sprintf("%s=%s@%d", id, f.docs[id].Body, f.docs[id].Version))
	}

	if got := strings.Join(all, " "); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

func TestHandleMessages_WritesCurrentRowRegardlessOfMessageOp(t *testing.T) {
	s := newWriteFixture(map[string]string{"1": "one", `["a",2]`: "two", "8": "eight", "9": "nine"})
	s.docs["5"] = target.Document{ID: "5", Version: 2, Body: []byte("{}")}

	delayed := message("1", 'd', 10)
	delayed.Delayed = time.Minute
	otherTable := message("8", 'u', 15)
	otherTable.Table = "public.other"
	otherPipeline := message("9", 'u', 16)
	otherPipeline.Pipeline = "other"

	s.handle(t, delayed, message("1", 'u', 9), message(`["a",2]`, 'c', 11), message("5", 'u', 14),
		otherTable, otherPipeline)
	s.requireDocuments(t, `1={"name":"one"}@21 ["a",2]={"name":"two"}@22`)
}

func TestHandleMessages_TruncateKeepsRowsWrittenAfterIt(t *testing.T) {
	s := newWriteFixture(map[string]string{"1": "again", "3": "new"})
	s.docs["9"] = target.Document{ID: "9", Version: 2, Body: []byte("{}")}

	s.handle(t, message("1", 'u', 10), message("2", 'u', 11), message("", 't', 12),
		message("1", 'c', 13), message("3", 'c', 14))
	s.requireDocuments(t, `1={"name":"again"}@26 3={"name":"new"}@28`)
}

func TestHandleMessages_WaitsOnceForEachTransactionToBecomeVisible(t *testing.T) {
	s := newWriteFixture(nil)
	batch := []kafkasync.Message{message("1", 'u', 1), message("2", 'u', 2), message("3", 'r', 3), message("4", 'u', 4)}
	batch[0].Pos, batch[0].Xid = "0/1", 7
	batch[1].Pos, batch[1].Xid = "0/1", 7
	batch[3].Pos, batch[3].Xid = "0/2", 8

	s.handle(t, batch...)
	if want := []source.Commit{{Pos: "0/1", Xid: 7}, {Pos: "0/2", Xid: 8}}; !slices.Equal(s.awaited, want) {
		t.Errorf("got %v, want %v", s.awaited, want)
	}
}

func TestHandleMessages_RecordsRejectedDocumentAndContinues(t *testing.T) {
	s := newWriteFixture(map[string]string{"1": "one", "2": "twice", "3": "ugly", "4": "panic", "5": "five"})
	s.docs["2"] = target.Document{ID: "2", Version: 2, Body: []byte("{}")}
	var batch []kafkasync.Message
	for id := range 5 {
		batch = append(batch, message(strconv.Itoa(id+1), 'u', 10))
	}

	s.handle(t, batch...)
	s.requireDocuments(t, `1={"name":"one"}@20 2={}@2 5={"name":"five"}@20`)
	want := "[{2 several rows false} {3 ugly false} " +
		"{4 kafkasync cannot process the document because of a bug: index out of range false}]"
	if got := fmt.Sprint(s.record.Next.Rejected); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}

	s.rows["2"] = "two"
	delete(s.rows, "3")
	s.handle(t, batch...)
	if got := s.record.Next.Rejected; len(got) != 1 || got[0].ID != "4" {
		t.Errorf("got %v, want only 4 still rejected", got)
	}
}

// The offset of a message is committed once Handle has returned nil.
func TestHandleMessages_FailsIfLeaderCannotRecordResult(t *testing.T) {
	sweep := message("1", 'r', 30)
	sweep.Sweep = 20

	for name, m := range map[string]kafkasync.Message{"a refusal": message("2", 'u', 10), "a sweep": sweep} {
		s := newWriteFixture(map[string]string{"1": "one", "2": "ugly"})
		s.leaderErr = errors.New("no node answers")

		if err := s.generation.handleAlone(t.Context(), []kafkasync.Message{m}); !errors.Is(err, s.leaderErr) {
			t.Errorf("%s: got %v, want %v", name, err, s.leaderErr)
		}

		s.leaderErr = nil
		s.handle(t, m)
		if gen := s.record.Next; gen.Sweep != m.Sweep || len(gen.Rejected) == 0 == (m.Sweep == 0) {
			t.Errorf("%s: got %+v, want the sweep or the rejection recorded", name, gen)
		}
	}
}

func TestLoad_SplitsLargeBatches(t *testing.T) {
	s := newWriteFixture(map[string]string{})
	var batch []kafkasync.Message
	for id := range 300 {
		s.rows[strconv.Itoa(id)] = strings.Repeat("x", 100_000)
		batch = append(batch, message(strconv.Itoa(id), 'r', 10))
	}

	s.handle(t, batch...)
	if len(s.docs) != len(batch) || s.largest > write.MaxBytes {
		t.Errorf("got %d documents and %d bytes at once, want all, and %d at most",
			len(s.docs), s.largest, write.MaxBytes)
	}

	s.rows["7"] = strings.Repeat("x", 2*write.MaxBytes)
	s.handle(t, batch...)
	if len(s.docs["7"].Body) < 2*write.MaxBytes {
		t.Errorf("got %d bytes, want the oversized document written alone", len(s.docs["7"].Body))
	}
}

func TestHandleMessages_FailsWithoutWritingIfDatabaseReadTookTooLong(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newWriteFixture(map[string]string{"1": "one"})
		s.loading = target.MaxLoadToWriteDelay + time.Second

		if err := s.generation.handleAlone(t.Context(), []kafkasync.Message{message("1", 'u', 10)}); err == nil {
			t.Error("got no error, want one, so that the batch is retried")
		}
		s.requireDocuments(t, "")
	})
}

func TestLoad_SlowRowsDoNotBlockOtherRows(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newWriteFixture(map[string]string{})
		var batch []kafkasync.Message
		for id := range 1000 {
			row := "row"
			if id%150 == 0 {
				row = "slow"
			}
			s.rows[strconv.Itoa(id)] = row
			batch = append(batch, message(strconv.Itoa(id), 'r', 10))
		}
		s.rows["999"] = "ugly"

		s.handle(t, batch...)
		if rejected := s.record.Next.Rejected; len(s.docs) != 992 || len(rejected) != 8 {
			t.Fatalf("got %d documents and the rejections %v, want all but seven slow ones and an ugly one",
				len(s.docs), rejected)
		}

		s.rows["999"] = "row"
		s.generation = newGeneration(s.generation.store, s.record.Next, func() {}) // loads large parts again
		later := &record.Answer{Now: time.Now().Add(retryInterval)}
		err := (&retrier{gen: s.generation}).rewriteRejectedDocuments(t.Context(), later, s.record.Next)
		if err != nil || len(s.docs) != 993 {
			t.Errorf("got %v and %d documents, want 993, with the corrected one", err, len(s.docs))
		}
	})
}

// The fixture's target has no Reader, like an HTTP target.
func TestSweep_WaitsWhileManyDocumentsAreRejected(t *testing.T) {
	s := newWriteFixture(map[string]string{})
	var batch []kafkasync.Message
	for n := range record.MaxListedRejections + 1 {
		id := strconv.Itoa(n)
		s.rows[id] = "twice"
		s.docs[id] = target.Document{ID: id, Version: 2, Body: []byte("{}")}
		batch = append(batch, message(id, 'r', 10))
	}

	s.handle(t, batch...)
	err := (&filler{gen: s.generation}).sweepStaleDocuments(t.Context(), 20)
	if kafkasync.ClassOf(err) != kafkasync.Wait || len(s.docs) != len(batch) {
		t.Errorf("got %v and %d documents, want a waiting sweep and all documents", err, len(s.docs))
	}

	// The leader does this when it resends the rows.
	s.record.Next.MoreRejected, s.record.Next.Swept = false, 10
	err = (&filler{gen: s.generation}).sweepStaleDocuments(t.Context(), 20)
	if err != nil || len(s.docs) != len(batch) {
		t.Errorf("got %v and %d documents, want all of them kept until they are resent", err, len(s.docs))
	}

	s.record.Next.MoreRejected, s.record.Next.Swept, s.record.Next.Adopt = true, 0, true
	if err := (&filler{gen: s.generation}).sweepStaleDocuments(t.Context(), 20); err != nil || len(s.docs) != 0 {
		t.Errorf("got %v and %d documents in a reindex that an operator has ordered, want none", err, len(s.docs))
	}
}

func TestRun_PausesWritesWhileLeaderIsUnreachable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newWriteFixture(nil)
		cut := atomic.Bool{}
		store := s.generation.store
		store.cfg.CheckQuery = func(context.Context) ([]kafkasync.Finding, error) { return nil, nil }
		store.cfg.Listen = func(ctx context.Context, _ int64, timeout time.Duration) bool {
			wait.For(ctx, timeout)
			return false
		}
		store.leader.exchange = func(context.Context, *record.Report) (record.Answer, error) {
			if cut.Load() {
				return record.Answer{}, errors.New("the token is refused")
			}
			return record.Answer{Record: s.record}, nil
		}

		go func() { _ = store.Run(t.Context()) }()
		generationsAfter := func(d time.Duration) int {
			wait.For(t.Context(), d)
			var r record.Report
			store.populateStatusReport(&r)
			return len(r.Generations)
		}

		got := []int{generationsAfter(time.Minute)}
		cut.Store(true)
		got = append(got, generationsAfter(record.ProcessTimeout/2), generationsAfter(record.ProcessTimeout))
		cut.Store(false)
		got = append(got, generationsAfter(time.Minute))
		if !slices.Equal(got, []int{1, 1, 0, 1}) {
			t.Errorf("got %v running generations, want [1 1 0 1]: none only after the timeout", got)
		}
	})
}

func TestHandleMessages_RequestsReindexAfterDataLoss(t *testing.T) {
	s := newWriteFixture(map[string]string{"1": "one"})
	s.failing = fmt.Errorf("writing: %w", target.ErrDataLost)

	err := s.generation.handleAlone(t.Context(), []kafkasync.Message{message("1", 'u', 10)})
	if err == nil || s.record.Next.Outdated == "" {
		t.Errorf("got %v and %+v, want an error and an outdated generation", err, s.record.Next)
	}
}

func TestCheckQuery_BlocksQueryThatWouldOverloadDatabase(t *testing.T) {
	s := newWriteFixture(map[string]string{"1": "one"})
	found := []kafkasync.Finding{
		{Severity: kafkasync.SeverityError, What: "it reads public.reviews as a whole"},
		{Severity: kafkasync.SeverityWarning, What: "now()"},
	}
	store := s.generation.store
	store.cfg.CheckQuery = func(context.Context) ([]kafkasync.Finding, error) { return found, nil }
	batch := []kafkasync.Message{message("1", 'u', 10)}

	err := errors.Join(store.checkQuery(t.Context()), s.generation.handleAlone(t.Context(), batch))
	if err == nil || strings.Count(err.Error(), "as a whole") != 2 {
		t.Errorf("got %v, want the reason from both", err)
	}

	store.cfg.CheckQuery = func(context.Context) ([]kafkasync.Finding, error) {
		return nil, fmt.Errorf("%w: timeout", ErrUnknownTables)
	}
	err = errors.Join(store.checkQuery(t.Context()), s.generation.handleAlone(t.Context(), batch))
	if err == nil || strings.Count(err.Error(), "as a whole") != 2 {
		t.Errorf("got %v while the database does not answer, want the earlier reason", err)
	}
	s.requireDocuments(t, "")

	store.cfg.CheckQuery = func(context.Context) ([]kafkasync.Finding, error) { return found[1:], nil }
	if err := store.checkQuery(t.Context()); err != nil || len(store.queryWarnings) != 1 {
		t.Errorf("got %v and the warnings %v, want one warning", err, store.queryWarnings)
	}
	s.handle(t, batch...)
	s.requireDocuments(t, `1={"name":"one"}@20`)
}

func TestCheckQuery_BlocksOnlyNewQueryForItsTimeZone(t *testing.T) {
	for _, analysisErr := range []error{nil, fmt.Errorf("%w: %w", ErrUnknownTables, &source.QueryError{Err: errors.New("denied")})} {
		store := newWriteFixture(nil).generation.store
		store.cfg.CheckQuery = func(context.Context) ([]kafkasync.Finding, error) {
			return []kafkasync.Finding{finding.Warning(finding.TimeZone, "the zone differs", "", "")}, analysisErr
		}

		if err := store.checkQuery(t.Context()); err != nil || store.queryWarnings[0].What != "the zone differs" {
			t.Errorf("got %v and %v for the running query, want a warning", err, store.queryWarnings)
		}

		store.cfg.Definition.Query = "SELECT id, current_date FROM products"
		if err := store.checkQuery(t.Context()); err == nil || store.whyQueryMustNotRun(store.cfg.Definition.Query) == nil {
			t.Errorf("got %v for a new query, want it blocked", err)
		}
	}
}

func TestPass_WaitsUntilTriggeringTransactionIsVisible(t *testing.T) {
	s := newWriteFixture(nil)
	s.record.Next.Passes.Current = &record.Pass{Request: record.Request{Pos: "0/1", Xid: 7}}

	s.handle(t, message("1", 'r', 1))
	if want := []source.Commit{{Pos: "0/1", Xid: 7}}; !slices.Equal(s.awaited, want) {
		t.Errorf("got %v, want %v", s.awaited, want)
	}
}

func TestSweep_WaitsForRunningPass(t *testing.T) {
	for resending, want := range map[bool]int64{false: 0, true: 5} {
		s := newWriteFixture(nil)
		s.generation.store.cfg.Client.Barrier = func(context.Context, consumer.Config) error { return nil }
		s.record.ApplyStoreEvent(&record.Event{Generation: s.record.Next.Name, Live: true}, time.Now())
		gen := s.record.Live
		gen.Stage = record.Sent
		gen.Sweep = 5
		gen.Resending = resending
		gen.Passes.Current = &record.Pass{ID: 1}

		err := (&filler{gen: s.generation}).sweepStaleDocsAndGoLive(t.Context(), &record.Answer{Record: s.record}, gen)
		if err != nil || gen.Swept != want {
			t.Errorf("resending %t: got %v and the sweep %d done, want %d", resending, err, gen.Swept, want)
		}
	}
}

func TestRepeatTask_LogsOnceWhenFailingTaskSucceedsAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		s := New(Config{Logger: slog.New(slog.NewTextHandler(&log, nil))})
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()

		back := time.Now().Add(20 * time.Second)
		s.repeatTask(ctx, taskKey{name: "count"}, time.Second, func(context.Context) error {
			if time.Now().Before(back) {
				return errors.New("connection refused")
			}
			return nil
		})

		if got := strings.Count(log.String(), "no longer waiting"); got != 1 {
			t.Errorf("got %s, want the end of the outage once", &log)
		}
	})
}

func message(key string, op kafkasync.Op, seq int64) kafkasync.Message {
	return kafkasync.Message{Pipeline: "shop", Table: "public.t", Key: []byte(key), Op: op, Seq: seq}
}

// handleAlone handles a batch that has no backlog behind it.
func (gen *generation) handleAlone(ctx context.Context, batch []kafkasync.Message) error {
	return gen.until(ctx)(ctx, &group.Cursor{Backlog: memtest.NoBacklog{}}, batch)
}

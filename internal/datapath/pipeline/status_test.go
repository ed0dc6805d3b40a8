package pipeline

import (
	"errors"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
)

// fakeWatched reports how much WAL or binlog is still unread.
type fakeWatched struct {
	source.Stream

	bytes int64
	since time.Time
}

func (w *fakeWatched) Behind() (int64, time.Time) { return w.bytes, w.since }

func (*fakeWatched) ClockOffset() time.Duration { return 0 }
func (*fakeWatched) Silence() time.Duration     { return 0 }

// fakeReplica is a stream that has read all of a replica's binlog.
type fakeReplica struct {
	fakeWatched

	lag time.Duration
}

func (r *fakeReplica) ReplicaLag() time.Duration { return r.lag }

func TestLag_IncludesLagOfReplica(t *testing.T) {
	now := time.Unix(1_700_000_000, 0)
	s := NewStatus("shop")
	s.beginRun(1, "", now)
	s.SetState(Streaming, nil)
	s.setStream(&fakeReplica{lag: 70 * time.Second}, now)

	want := func(seconds float64) {
		t.Helper()
		got := [3]float64{
			s.Snapshot(now).LagSeconds,
			s.SampleMetrics(now).LagSeconds,
			now.Sub(s.OldestUnpublished(now)).Seconds(),
		}
		if got != [3]float64{seconds, seconds, seconds} {
			t.Errorf("got %v seconds in the status, the charts and the staleness, want %v", got, seconds)
		}
	}
	want(70)

	s.recordReadBatch(&source.Batch{Changes: []source.Change{{Committed: now.Add(-5 * time.Second)}}})
	want(75)
}

func TestLag_IsAgeOfOldestUnpublishedChange(t *testing.T) {
	begin := time.Unix(1_700_000_000, 0)
	at := func(s int) time.Time { return begin.Add(time.Duration(s) * time.Second) }
	batch := func(behind int64, commits ...int) *source.Batch {
		b := &source.Batch{Behind: behind}
		for _, c := range commits {
			b.Changes = append(b.Changes, source.Change{Committed: at(c)})
		}
		b.AllocRow(1) // gives the batch a size
		return b
	}

	first, second, empty, more := batch(500, 10, 20), batch(0, 30), batch(0), batch(700, 40)
	stream := &fakeWatched{bytes: -1}
	var l lagTracker

	steps := []struct {
		name    string
		do      func()
		seconds float64 // at 100 s
		bytes   int64
	}{
		{"another node has it", func() {}, -1, -1},
		{"a run begins", func() { l.resetOnPipelineStart(false, at(5)) }, 95, -1},
		{"a batch is read", func() { l.recordReadBatch(first) }, 90, 500 + 32},
		{"and one without changes", func() { l.recordReadBatch(empty) }, 90, 32 + 32},
		{"the first is published", func() { l.recordPublishedBatch(at(50)) }, 0, 32},
		{"both are", func() { l.recordPublishedBatch(at(50)) }, 0, 0},
		{"the server has more", func() {
			l.recordReadBatch(more)
			l.recordPublishedBatch(at(60))
		}, 50, 700},
		{"caught up but for one", func() { l.recordReadBatch(second) }, 70, 32},
		{"that run ends, another begins", func() { l.resetOnPipelineStart(true, at(70)) }, 70, -1},
		{"and another", func() { l.resetOnPipelineStart(true, at(75)) }, 70, -1},
		{"its log is open", func() { l.setStream(stream, at(76)) }, 70, -1},
		{"it is seen how much there is", func() { *stream = fakeWatched{bytes: 900, since: at(78)} }, 70, 900},
		{"it reads", func() { l.recordReadBatch(empty) }, 22, 900 + 32},
		{"more is written", func() { stream.bytes = 2000 }, 22, 2000 + 32},
		{"it is published", func() {
			l.recordPublishedBatch(at(80))
			*stream = fakeWatched{bytes: 0, since: at(81)}
		}, 0, 0},
		{"the log is closed", func() { l.setStream(nil, at(82)) }, 18, -1},
		{"another run cannot open it", func() { l.resetOnPipelineStart(true, at(90)) }, 18, -1},
		{"another node had it meanwhile", func() { l.resetOnPipelineStart(false, at(95)) }, 5, -1},
		{"its log was not read to the end", func() {
			l.setStream(stream, at(96))
			*stream = fakeWatched{bytes: 10, since: at(97)}
			l.setStream(nil, at(99))
		}, 3, -1},
	}

	for _, step := range steps {
		step.do()
		if got := l.lagSeconds(at(100)); got != step.seconds {
			t.Errorf("%s: got a lag of %v s, want %v", step.name, got, step.seconds)
		}
		if got := l.unpublishedLogBytes(); got != step.bytes {
			t.Errorf("%s: got a lag of %d bytes, want %d", step.name, got, step.bytes)
		}
	}

	l.recordReadBatch(second)
	if got := l.lagSeconds(at(0)); got != 0 {
		t.Errorf("a database with a clock ahead: got a lag of %v s, want 0", got)
	}
}

func TestStatus_ReportsNoPublishingProgressBeforeFirstBatchIsRead(t *testing.T) {
	s, began := NewStatus("shop"), time.Unix(1_700_000_000, 0)
	s.beginRun(7, "p", began)

	if got := s.PublishedUntil(began.Add(time.Hour)); !got.IsZero() {
		t.Errorf("got %v, want no time", got)
	}

	s.lag.recordReadBatch(&source.Batch{})
	s.lag.recordPublishedBatch(began.Add(time.Minute))
	s.beginRun(8, "p", began.Add(2*time.Minute))
	if got, want := s.PublishedUntil(began.Add(time.Hour)), began.Add(time.Minute); !got.Equal(want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

// Otherwise a node that led once would continue reporting a growing lag.
func TestLag_KnownOnlyToLeaseHolder(t *testing.T) {
	now := time.Unix(1_700_000_000, 0)
	later := now.Add(time.Hour)
	s := NewStatus("shop")

	lag := func(want float64) {
		t.Helper()
		if got := s.Snapshot(later); got.LagSeconds != want || got.LagBytes > 0 {
			t.Errorf("got a lag of %v s and %d bytes, want %v s", got.LagSeconds, got.LagBytes, want)
		}
	}

	lag(-1)
	s.beginRun(3, "at", now)
	s.SetState(Waiting, errors.New("this node no longer leads the cluster"))
	lag(3600)

	s.ResetAfterLosingLeadership()
	lag(-1)
	if got := s.Snapshot(later); got.State != Starting || got.Err != nil {
		t.Errorf("got %s, %q, want it to start with the next lease", got.State, got.Err)
	}

	s.beginRun(4, "at", now.Add(time.Minute))
	s.beginRun(5, "at", now.Add(2*time.Minute)) // another run, after Postgres was away
	lag(3600 - 60)

	// Another node had the lease in between, without a call of ResetAfterLosingLeadership.
	s.beginRun(7, "at", later.Add(-time.Second))
	lag(1)
}

func TestStatus_CountsPublishedChangesAndMessages(t *testing.T) {
	s := NewStatus("shop")
	now := time.Unix(1_700_000_000, 0)
	items, lines := &source.Table{Name: "public.items"}, &source.Table{Name: "public.lines"}
	b := &source.Batch{Changes: []source.Change{
		{Table: items, Op: kafkasync.Created, Committed: now.Add(-time.Minute)},
		{Table: items, Op: kafkasync.Created, Committed: now.Add(-time.Second)},
		{Table: lines, Op: kafkasync.Created, Committed: now},
		{Table: items, Op: kafkasync.Deleted, Committed: now},
	}}
	msgs := []kafkasync.Message{
		{Topic: "items"},
		{Topic: "items"},
		{Topic: "lines"},
		{Topic: "items"},
		{Topic: "items"},
	}

	s.beginRun(7, "at", now)
	s.recordReadBatch(b)
	s.recordPublishedBatch(b, msgs, 3*time.Millisecond, now)
	s.recordCheckpoint("further")
	s.CountRestart("kafka")
	s.SetState(Waiting, errors.New("away"))

	got := s.Snapshot(now)
	s.AddCounters(&got)
	for key, want := range map[TableOp]uint64{
		{"public.items", kafkasync.Created}: 2, {"public.lines", kafkasync.Created}: 1,
		{"public.items", kafkasync.Deleted}: 1,
	} {
		if got.Changes[key] != want {
			t.Errorf("changes of %v: got %d, want %d", key, got.Changes[key], want)
		}
	}
	if got.Published["items"] != 4 || got.Published["lines"] != 1 {
		t.Errorf("got %v published, want 4 and 1", got.Published)
	}
	if got.PublishSeconds.Count != 1 || got.CommitToPublishSeconds.Count != 4 || got.CommitToPublishSeconds.Sum != 61 {
		t.Errorf("got %+v and %+v, want one batch and four changes, 61 s in sum",
			got.PublishSeconds, got.CommitToPublishSeconds)
	}
	if got.Name != "shop" || got.Epoch != 7 || got.Position != "further" || got.State != Waiting ||
		got.Err.Error() != "away" ||
		got.Restarts["kafka"] != 1 {
		t.Errorf("got %+v, want shop in epoch 7, waiting at the checkpoint after one restart", got)
	}

	// A snapshot is a copy: later updates do not change it.
	s.recordPublishedBatch(b, msgs, 0, now)
	if got.Published["items"] != 4 || got.CommitToPublishSeconds.Counts[0] != 2 {
		t.Error("got a snapshot that changed with the status, want a copy")
	}
}

func TestStatus_ShowsWaitingWhileSinkIsStalled(t *testing.T) {
	s := NewStatus("shop")
	show := func() string {
		got := s.Snapshot(time.Now())
		if got.Err == nil {
			return string(got.State) + " "
		}
		return string(got.State) + " " + got.Err.Error()
	}

	steps := []struct {
		do   func()
		want string
	}{
		{func() { s.SetState(Waiting, errors.New("no route")); s.setStarting() }, "starting no route"},
		{func() { s.SetStallError(errors.New("away")) }, "waiting away"},
		{func() { s.SetStallError(nil) }, "starting no route"}, // nothing is read yet
		{func() { s.SetState(Streaming, nil) }, "streaming "},
		{func() { s.SetStallError(errors.New("away")) }, "waiting away"},
		{func() { s.SetState(Stopped, errors.New("gone")) }, "stopped gone"},
		{func() { s.SetStallError(errors.New("away")); s.setStarting() }, "starting gone"},
	}

	for i, step := range steps {
		step.do()
		if got := show(); got != step.want {
			t.Errorf("step %d: got %q, want %q", i, got, step.want)
		}
	}
}

func TestStatus_CountsRowsOfTransactionThatSpansBatches(t *testing.T) {
	now := time.Unix(1_700_000_000, 0)
	items := &source.Table{Name: "public.items"}
	batch := func(pos source.Position, places ...string) *source.Batch {
		b := &source.Batch{Pos: pos}
		for _, place := range places {
			b.Changes = append(b.Changes, source.Change{
				Table: items, Op: kafkasync.Updated, Committed: now, Place: place,
			})
		}
		return b
	}

	s := NewStatus("shop")
	s.beginRun(1, "at", now)

	for i, step := range []struct {
		batch *source.Batch
		want  uint64
	}{
		{batch("1", "a", "b", "b"), 2},
		{batch("", "b", "b", "b"), 5},
		{batch("", "b"), 6},
		{batch("2", "b", "c"), 1},
		{batch("", "d", "d"), 2},
		{batch("3"), 0}, // its end was read
	} {
		s.recordReadBatch(step.batch)
		s.recordPublishedBatch(step.batch, make([]kafkasync.Message, len(step.batch.Changes)), 0, now)
		if got := s.Snapshot(now).Transaction.Rows; got != step.want {
			t.Errorf("step %d: got %d rows of the open transaction, want %d", i, got, step.want)
		}
	}

	if got := s.SampleMetrics(now); got.Messages != 11 || got.LagSeconds != 0 {
		t.Errorf("got %+v, want 11 messages and no lag", got)
	}
}

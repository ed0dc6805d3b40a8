package record_test

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/store/record"
)

var (
	noon     = time.Date(2026, 11, 21, 12, 0, 0, 0, time.UTC)
	one, two = record.Definition{Hash: "one"}, record.Definition{Hash: "two"}
)

// liveRecord returns a record whose first generation is complete.
func liveRecord(d record.Definition) *record.Record {
	r := &record.Record{}
	r.StartReindexIfNeeded(d, noon)
	r.ApplyStoreEvent(&record.Event{Generation: r.Next.Name, Live: true}, noon)
	return r
}

func describeGenerations(r *record.Record) string {
	name := func(gen *record.Generation) string {
		if gen == nil {
			return "none"
		}
		return gen.Name[len("20261121-"):] + " " + gen.Definition.Hash
	}
	return fmt.Sprintf("served %s, next %s, %d former", name(r.Live), name(r.Next), len(r.Retired))
}

func TestReindex_StartsOnlyWhenNeeded(t *testing.T) {
	later := noon.Add(time.Hour)
	inPlace := record.Definition{Hash: "two", InPlace: true}

	for name, c := range map[string]struct {
		do   func(*record.Record)
		want string
	}{
		"never for the same definition": {
			func(r *record.Record) { r.StartReindexIfNeeded(one, later) },
			"served 120000 one, next none, 0 former",
		},
		"for another one, once": {func(r *record.Record) {
			r.StartReindexIfNeeded(two, later)
			r.StartReindexIfNeeded(two, later)
		}, "served 120000 one, next 130000 two, 0 former"},
		"for the former one again": {func(r *record.Record) {
			r.StartReindexIfNeeded(two, later)
			r.StartReindexIfNeeded(one, later)
		}, "served 120000 one, next 130001 one, 1 former"},
		"with a clock that is behind": {
			func(r *record.Record) { r.StartReindexIfNeeded(two, noon.Add(-time.Hour)) },
			"served 120000 one, next 120001 two, 0 former",
		},
		"in place of the served one": {
			func(r *record.Record) { r.StartReindexIfNeeded(inPlace, later) },
			"served none, next 130000 two, 1 former",
		},
		"after a loss, once": {func(r *record.Record) {
			for range 2 {
				r.ApplyStoreEvent(&record.Event{Generation: r.Live.Name, Outdated: "lost"}, later)
				r.StartReindexIfNeeded(one, later)
			}
		}, "served 120000 one, next 130000 one, 0 former"},
		"not for the loss of a generation that was replaced": {func(r *record.Record) {
			former := r.Live.Name
			r.StartReindexIfNeeded(two, later)
			r.ApplyStoreEvent(&record.Event{Generation: r.Next.Name, Live: true}, later)
			r.ApplyStoreEvent(&record.Event{Generation: former, Outdated: "lost", Live: true, Removed: true}, later)
			r.StartReindexIfNeeded(two, later)
		}, "served 130000 two, next none, 0 former"},
	} {
		r := liveRecord(one)
		c.do(r)
		if describeGenerations(r) != c.want {
			t.Errorf("%s: got %s, want %s", name, describeGenerations(r), c.want)
		}
	}
}

func TestReindex_BacksOffAfterRepeatedDataLoss(t *testing.T) {
	r := liveRecord(one)
	now := noon.Add(24 * time.Hour)
	var pauses []time.Duration
	for range 10 {
		lost := r.NewestGeneration()
		at := now
		r.ApplyStoreEvent(&record.Event{Generation: lost.Name, Outdated: "flushed"}, now)
		r.StartReindexIfNeeded(one, now)
		for r.NewestGeneration() == lost {
			now = now.Add(time.Second)
			r.StartReindexIfNeeded(one, now)
		}
		pauses = append(pauses, now.Sub(at))
	}

	if got, want := fmt.Sprint(pauses), "[0s 0s 16s 30s 1m0s 2m0s 4m0s 8m0s 16m0s 32m0s]"; got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}

	lost := r.Next
	lost.OrderRebuild()
	r.StartReindexIfNeeded(one, now)
	if r.Next == lost {
		t.Error("got no new generation, want one at once after a manual rebuild")
	}
}

func TestApplyEvent_OlderEventDoesNotUndoProgress(t *testing.T) {
	r := liveRecord(one)
	gen := r.Live
	gen.Stage = record.Sent

	r.ApplyStoreEvent(&record.Event{Generation: gen.Name, Mark: 5, Sweep: 70, Swept: 60}, noon)
	older := &record.Event{Generation: gen.Name, Created: true, Mark: 4, Sweep: 50, Swept: 50}
	r.ApplyStoreEvent(older, noon.Add(time.Hour))
	if gen.Stage != record.Sent || gen.Mark != 5 || !gen.Marked.Equal(noon) || gen.Sweep != 70 || gen.Swept != 60 {
		t.Errorf("got %+v, want what the first event has said", gen)
	}
}

func TestApply_LimitsListOfRejectedDocuments(t *testing.T) {
	r := liveRecord(one)
	gen := r.Live
	applyRejections := func(from, to int, why string) {
		for id := from; id < to; id++ {
			rejected := []record.Rejection{{ID: strconv.Itoa(id), Why: why}}
			r.ApplyStoreEvent(&record.Event{Generation: gen.Name, Rejected: rejected}, noon)
		}
	}

	applyRejections(0, 2, "old")
	applyRejections(1, 3, "new")
	r.ApplyStoreEvent(&record.Event{Generation: gen.Name, Accepted: []string{"0", "9"}}, noon)
	want := []record.Rejection{{ID: "1", Why: "new"}, {ID: "2", Why: "new"}}
	if !slices.Equal(gen.Rejected, want) || gen.MoreRejected {
		t.Errorf("got %v, want %v", gen.Rejected, want)
	}

	applyRejections(1, 2+record.MaxListedRejections, "new")
	r.ApplyStoreEvent(&record.Event{Generation: gen.Name, Accepted: []string{"1"}}, noon)
	if len(gen.Rejected) != record.MaxListedRejections-1 || !gen.MoreRejected {
		t.Errorf("got %d listed rejections and unlisted ones: %t, want %d and true",
			len(gen.Rejected), gen.MoreRejected, record.MaxListedRejections-1)
	}
}

func TestApply_LateRejectionDoesNotPostponeRetry(t *testing.T) {
	for more, want := range map[bool]time.Time{false: noon, true: {}} {
		r := liveRecord(one)
		r.Live.MoreRejected = more
		r.ApplyStoreEvent(&record.Event{Generation: r.Live.Name, Rejected: []record.Rejection{{ID: "1"}}}, noon)
		if got := r.Live.Retried; !got.Equal(want) {
			t.Errorf("with unlisted rejections %t: got the last retry at %v, want %v", more, got, want)
		}
	}
}

func TestAutomaticVerification_StartsOnceAWeek(t *testing.T) {
	const day = 24 * time.Hour
	r := liveRecord(one)
	r.StartVerificationIfDue(noon.Add(6 * day))
	if r.Verification != nil {
		t.Fatalf("got %+v after six days, want none", r.Verification)
	}

	r.StartVerificationIfDue(noon.Add(7 * day))
	if v := r.Verification; !v.IsRunning() || !v.Automatic || !v.Repair {
		t.Fatalf("got %+v, want one that repairs", v)
	}

	end := func(id int) {
		result := &record.Verification{ID: id, Counts: record.Counts{Missing: int64(id)}}
		r.ApplyStoreEvent(&record.Event{Generation: r.Live.Name, Verified: result}, noon.Add(8*day))
	}
	requested := r.StartVerification(false, noon.Add(7*day)).ID
	end(requested - 1)
	end(requested)

	r.StartVerificationIfDue(noon.Add(14 * day))
	if r.Verification.IsRunning() || r.Verification.Missing != int64(requested) {
		t.Errorf("got %+v, want the result of the ordered one, and no other within a week of it", r.Verification)
	}
}

// The JSON is what the first release with stores wrote to the Raft log.
func TestStoreState_RoundTripsStoredJSON(t *testing.T) {
	const text = `{"served":{"name":"20261121-120000",` +
		`"definition":{"hash":"h","pipeline":"shop","table":"public.products","topic":"products","query":"SELECT 1",` +
		`"booleans":["on"],"place":"redis products:","in_place":true},` +
		`"why":"lost","stage":"sent","backfill":7,"adopt":true,"outdated":"ordered","losses":1,"mark":3,` +
		`"marked":"2026-11-21T12:00:00Z","sweep":70,"swept":60,` +
		`"refused":[{"id":"1","why":"no"}],"more_refused":true,"retried":"2026-11-21T12:00:00Z"},` +
		`"next":{"name":"20261121-130000",` +
		`"definition":{"hash":"","pipeline":"","table":"","topic":"","place":""},"stage":"planned"},"former":["20261121-110000"],` +
		`"verification":{"id":2,"automatic":true,"repair":true,"began":"2026-11-21T12:00:00Z",` +
		`"ended":"2026-11-21T12:00:01Z","checked":5,"missing":1,"different":2,` +
		`"extra":3,"repaired":4,"examples":["1"]},"rows":9}`

	var r record.Record
	if err := json.Unmarshal([]byte(text), &r); err != nil {
		t.Fatal(err)
	}
	if again, err := json.Marshal(r); err != nil || string(again) != text {
		t.Errorf("got  %s, %v\nwant %s", again, err, text)
	}
}

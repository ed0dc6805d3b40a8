package documents

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/pace"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

// fakePlan is one of the two plans of a plannedDatabase.
type fakePlan struct {
	perKey time.Duration
	value  func(key string) (string, error) // nil for the same value in every document

	served, tried atomic.Int64 // keys, outside and inside trials
}

type plannedDatabase struct {
	*fakeDatabase

	ordinary, indexed fakePlan
}

type plannedStatement struct {
	*plannedDatabase

	plan    *fakePlan
	timeout time.Duration
}

func (db *plannedDatabase) Prepare(context.Context, source.Query) (Statement, error) {
	return &plannedStatement{plannedDatabase: db, plan: &db.ordinary}, nil
}

func (s *plannedStatement) WithIndexPlan(context.Context) (Replanner, error) {
	return &plannedStatement{plannedDatabase: s.plannedDatabase, plan: &s.indexed}, nil
}

func (s *plannedStatement) WithTimeout(timeout time.Duration) Replanner {
	return &plannedStatement{s.plannedDatabase, s.plan, timeout}
}

func (s *plannedStatement) Run(
	ctx context.Context, keys []Key, _ []source.Commit, found func(int, []source.Field),
) error {
	timeout, counter := Timeout, &s.plan.served
	if s.timeout > 0 {
		timeout, counter = s.timeout, &s.plan.tried
	}
	counter.Add(int64(len(keys)))

	needs := s.plan.perKey * time.Duration(len(keys))
	wait.For(ctx, min(needs, timeout))
	if needs > timeout {
		return &RowError{Slow: true}
	}

	for n, key := range keys {
		var value string
		var err error
		if s.plan.value != nil {
			if value, err = s.plan.value(string(key[0].Bytes)); err != nil {
				return &RowError{Err: err}
			}
		}
		found(n, []source.Field{{Value: source.Value{Kind: source.Text, Bytes: []byte(value)}}})
	}
	return nil
}

func newPlannedDatabase(t *testing.T, ordinary, indexed time.Duration) (*plannedDatabase, source.Documents) {
	t.Helper()
	db := &plannedDatabase{fakeDatabase: &fakeDatabase{}}
	db.ordinary.perKey = ordinary
	db.indexed.perKey = indexed

	router, err := route.New("shop", nil, route.Encoding{})
	if err != nil {
		t.Fatal(err)
	}

	l := New(Database[*plannedDatabase]{
		Connect:  func(context.Context, source.Position) (*plannedDatabase, error) { return db, nil },
		Explain:  func(err error) error { return err },
		Selector: router,
	}, NoCheckpoint)
	return db, l.NewDocumentReader(source.Query{})
}

// loadBatches loads the same keys several times, and fails if a document is rejected.
func loadBatches(t *testing.T, d source.Documents, batches, keys int) {
	t.Helper()
	for range batches {
		if found, rejected, err := count(t.Context(), d, keys); found < keys || rejected > 0 || err != nil {
			t.Errorf("got %d documents, %d rejections and %v, want %d documents", found, rejected, err, keys)
		}
	}
}

func TestPlans_FasterOneServesBulkWork(t *testing.T) {
	const batches = 200

	for name, c := range map[string]struct{ ordinary, indexed time.Duration }{
		"the index plan":                   {36 * time.Microsecond, 12 * time.Microsecond},
		"the ordinary plan":                {12 * time.Microsecond, 36 * time.Microsecond},
		"the index plan takes minutes":     {12 * time.Microsecond, time.Second},
		"the ordinary plan times out":      {20 * time.Millisecond, 200 * time.Microsecond},
		"the ordinary plan is much slower": {3 * time.Millisecond, 100 * time.Microsecond},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				db, d := newPlannedDatabase(t, c.ordinary, c.indexed)
				loadBatches(t, d, 1, maxKeys)

				slower := &db.ordinary
				if c.indexed > c.ordinary {
					slower = &db.indexed
				}
				slower.served.Store(0)

				ctx, spent := source.WithDatabaseTime(t.Context())
				for range batches {
					_, _, _ = count(ctx, d, maxKeys)
				}

				best := batches * maxKeys * min(c.ordinary, c.indexed)
				if got := slower.served.Load(); got > 0 || spent() > best*105/100 {
					t.Errorf("got %d keys for the slower plan and %s of work, want none, and at most 5%% above %s",
						got, spent(), best)
				}
			})
		})
	}
}

func TestPlans_ChoiceFollowsTheData(t *testing.T) {
	for _, slowed := range []time.Duration{100 * time.Microsecond, time.Second} {
		synctest.Test(t, func(t *testing.T) {
			db, d := newPlannedDatabase(t, 36*time.Microsecond, 12*time.Microsecond)
			loadBatches(t, d, 10, maxKeys)

			db.indexed.perKey = slowed
			db.indexed.served.Store(0)
			loadBatches(t, d, 200, maxKeys)

			if got := db.indexed.served.Load(); got == 0 || got > 20*maxKeys {
				t.Errorf("at %s: got %d keys for the index plan, want a few batches", slowed, got)
			}
		})
	}
}

func TestPlans_DifferentDocumentKeepsOrdinaryPlan(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db, d := newPlannedDatabase(t, 36*time.Microsecond, 12*time.Microsecond)
		db.indexed.value = func(key string) (string, error) { return map[string]string{"7": "reordered"}[key], nil }
		loadBatches(t, d, 1, maxKeys)

		db.indexed.value = nil // other batches have no such document
		loadBatches(t, d, 200, maxKeys)

		if got := db.indexed.served.Load(); got > 0 {
			t.Errorf("got %d keys for the index plan, want none", got)
		}
	})
}

func TestPlans_ChangedRowIsNoDifference(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db, d := newPlannedDatabase(t, 36*time.Microsecond, 12*time.Microsecond)
		version := 0
		db.indexed.value = func(key string) (string, error) {
			if key != "7" {
				return "", nil
			}
			version++
			return strconv.Itoa(version), nil
		}
		db.ordinary.value = db.indexed.value

		loadBatches(t, d, 10, maxKeys)
		if got := db.indexed.served.Load(); got != 9*maxKeys {
			t.Errorf("got %d keys for the index plan, want all after the first batch", got)
		}
	})
}

func TestPlans_IndexPlanRejectsNoDocument(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db, d := newPlannedDatabase(t, 36*time.Microsecond, 12*time.Microsecond)
		db.indexed.value = func(key string) (string, error) {
			return "", map[string]error{"900": errors.New("division by zero")}[key]
		}

		loadBatches(t, d, 10, maxKeys)
		if db.indexed.served.Load() == 0 {
			t.Error("got no keys for the index plan, want some")
		}
	})
}

func TestPlans_EditsNeitherRunNorAwaitTrials(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const perKey = 500 * time.Microsecond
		db, d := newPlannedDatabase(t, perKey, 10*perKey)

		loadBatches(t, d, 100, pace.Combined)
		if got := db.ordinary.tried.Load() + db.indexed.tried.Load(); got > 0 {
			t.Errorf("got %d keys in trials after combined edits, want none", got)
		}

		var bulk sync.WaitGroup
		defer bulk.Wait()
		for range 2 * maxConns {
			bulk.Go(func() { loadBatches(t, d, 50, maxKeys) })
		}

		for db.indexed.tried.Load() < 3*maxKeys/trialRuns {
			began := time.Now()
			loadBatches(t, d, 1, 10)
			if time.Since(began) != 10*perKey {
				t.Fatalf("got %s for an edit, want %s", time.Since(began), 10*perKey)
			}
		}
	})
}

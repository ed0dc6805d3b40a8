package apply

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/internal/store/write"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/tenant"
)

const testTenants, rowsPerTenant, testPartitions = 200, 50, 12

// tenantsFixture is a fixture in an initial load, with a backfill of all tenants in Kafka.
type tenantsFixture struct {
	*fixture

	batches  [testPartitions][]kafkasync.Message
	queries  atomic.Int64 // one for each tenant of a load
	rejected string       // a request with this document fails
}

func withTenants(t *testing.T, test func(*testing.T, *tenantsFixture)) {
	t.Helper()
	withFixture(t, 0, func(t *testing.T, f *fixture) {
		r := &tenantsFixture{fixture: f}
		r.Loading = time.Second
		r.writing.Target.Writer = r

		r.Record.Next, r.Record.Live = r.Record.Live, nil

		cfg := &r.handler.cfg
		cfg.Loader = write.NewLoader(r.writing, r)
		cfg.Definition.Tenants = &source.Tenants{Match: "tenant_*"}
		cfg.Definition.Table = "tenant_*.t"
		traced := record.Event{Generation: cfg.Generation, Trace: &source.Trace{KeyForm: source.KeyNumber}}
		if err := r.Send(t.Context(), traced); err != nil {
			t.Fatal(err)
		}

		random := rand.New(rand.NewPCG(1, 1))
		for i := range testTenants * rowsPerTenant {
			name, key := fmt.Sprint("tenant_", i/rowsPerTenant), strconv.Itoa(i%rowsPerTenant)
			r.Rows[tenant.ID(name, key, source.KeyNumber)] = name

			m := message(key, kafkasync.Refreshed, int64(i+1))
			m.Table = name + ".t"
			m.Partition = random.Int32N(testPartitions)
			r.batches[m.Partition] = append(r.batches[m.Partition], m)
		}
		test(t, r)
	})
}

func (f *tenantsFixture) Load(ctx context.Context, ids []string, each func(int, []source.Field, error) error) error {
	tenants := map[string]bool{}
	for _, id := range ids {
		tenants[tenant.Of(id)] = true
	}
	f.queries.Add(int64(len(tenants)))

	return f.fixture.Load(ctx, ids, each)
}

var errRefused = errors.New("refused")

func (f *tenantsFixture) Write(
	ctx context.Context, generation string, docs []target.Document,
) (map[string]error, error) {
	for _, d := range docs {
		if d.ID == f.rejected {
			return nil, errRefused
		}
	}
	return f.fixture.Write(ctx, generation, docs)
}

// handleAll applies all batches at once, that of partition 0 with the context first. It fails the
// test if a batch succeeds, and so has its offset committed, before all its documents are written.
func (f *tenantsFixture) handleAll(first context.Context) []error {
	errs := make([]error, testPartitions)

	var handlers sync.WaitGroup
	for p, batch := range f.batches {
		ctx := first
		if p > 0 {
			ctx = context.WithoutCancel(first)
		}

		handlers.Go(func() {
			errs[p] = f.Handle(ctx, batch)
			if n := f.countMissing(batch); errs[p] == nil && n > 0 {
				f.t.Errorf("partition %d: got success with %d documents missing, want none missing", p, n)
			}
		})
	}
	handlers.Wait()
	return errs
}

func (f *tenantsFixture) countMissing(batch []kafkasync.Message) (n int) {
	f.Mu.Lock()
	defer f.Mu.Unlock()

	for i := range batch {
		if id, _, _ := f.handler.documentOf(&batch[i]); f.Docs[string(id)].Body == nil {
			n++
		}
	}
	return n
}

func TestInterleaver_LoadsEachTenantWithOneQuery(t *testing.T) {
	withTenants(t, func(t *testing.T, r *tenantsFixture) {
		if err := errors.Join(r.handleAll(t.Context())...); err != nil {
			t.Fatal(err)
		}

		if got := r.queries.Load(); got != testTenants {
			t.Errorf("got %d queries, want %d", got, testTenants)
		}
		if got := r.CountDifferences(); got != 0 {
			t.Errorf("got %d wrong documents, want none", got)
		}
		if got := r.handler.Backfilled(); got != testTenants*rowsPerTenant {
			t.Errorf("got a progress of %d documents, want %d", got, testTenants*rowsPerTenant)
		}
	})
}

func TestInterleaver_FailsEveryPartitionOfFailedWrite(t *testing.T) {
	withTenants(t, func(t *testing.T, r *tenantsFixture) {
		r.rejected = tenant.ID("tenant_100", "0", source.KeyNumber)

		for p, err := range r.handleAll(t.Context()) {
			if !errors.Is(err, errRefused) {
				t.Errorf("partition %d: got %v, want %v", p, err, errRefused)
			}
		}

		// A retry must not repeat the writes that have succeeded.
		if got := int(r.handler.Backfilled()); got != r.Writes || got == 0 {
			t.Errorf("got a progress of %d documents, want the %d written ones", got, r.Writes)
		}
	})
}

func TestInterleaver_LeavesLiveDocumentsToTheirPartitions(t *testing.T) {
	withTenants(t, func(t *testing.T, r *tenantsFixture) {
		w := work{Handler: r.handler}
		w.add(r.batches[0])

		if err := r.Send(t.Context(), record.Event{Generation: r.handler.cfg.Generation, Live: true}); err != nil {
			t.Fatal(err)
		}
		if r.handler.isStrand(w.docs) {
			t.Error("got a strand, which no edit can overtake; want none")
		}
	})
}

func TestInterleaver_RevokedPartitionFailsNoOther(t *testing.T) {
	withTenants(t, func(t *testing.T, r *tenantsFixture) {
		revoked, cancel := context.WithTimeout(t.Context(), r.Loading/2)
		defer cancel()

		errs := r.handleAll(revoked)
		if !errors.Is(errs[0], context.DeadlineExceeded) {
			t.Errorf("got %v for the revoked partition, want its context's error", errs[0])
		}
		if err := errors.Join(errs[1:]...); err != nil {
			t.Errorf("got %v for the others, want no error", err)
		}
		if got, want := r.countMissing(r.batches[0]), len(r.batches[0]); got != want {
			t.Errorf("got %d documents written after the revocation, want none", want-got)
		}
	})
}

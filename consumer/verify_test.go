package consumer_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

type storedRow struct {
	row     string
	version int
}

// verified is a table, its copy, and a consumer that handles the changes when it catches up.
type verified struct {
	table   map[int]string
	stored  map[int]storedRow
	pending []int
	version int
	size    int // no id is higher

	onLoad   func(ids []int) error // may be nil
	loads    int                   // of rows
	catchUps int
}

func newVerified(rows int) *verified {
	v := &verified{table: map[int]string{}, stored: map[int]storedRow{}, size: rows}
	for id := range rows {
		v.write(id, "right")
	}
	v.handlePending()
	return v
}

// write changes a row, or deletes it if row is "".
func (v *verified) write(id int, row string) {
	v.table[id] = row
	if row == "" {
		delete(v.table, id)
	}
	v.pending = append(v.pending, id)
}

func (v *verified) handlePending() {
	for _, id := range v.pending {
		v.version++
		v.stored[id] = storedRow{v.table[id], v.version}
		if v.table[id] == "" {
			delete(v.stored, id)
		}
	}
	v.pending = nil
}

func pick[T any](all map[int]T, ids []int) map[int]T {
	found := map[int]T{}
	for _, id := range ids {
		if value, ok := all[id]; ok {
			found[id] = value
		}
	}
	return found
}

func (v *verified) Scan(_ context.Context, visit func(map[int]storedRow) error) error {
	for ids := range slices.Chunk(slices.Sorted(maps.Keys(v.stored)), 1000) {
		if err := visit(pick(v.stored, ids)); err != nil {
			return err
		}
	}
	return nil
}

func (v *verified) Read(_ context.Context, ids []int) (map[int]storedRow, error) {
	return pick(v.stored, ids), nil
}

func (v *verified) Equal(row string, doc storedRow) bool { return row == doc.row }

func (v *verified) load(_ context.Context, ids []int) (map[int]string, error) {
	v.loads += len(ids)
	if v.onLoad != nil {
		if err := v.onLoad(ids); err != nil {
			return nil, err
		}
	}
	return pick(v.table, ids), nil
}

// ids also lists the ids without a row, as for a Load that has a filter.
func (v *verified) ids(_ context.Context, after *int) (ids []int, _ error) {
	first := 0
	if after != nil {
		first = *after + 1
	}
	for id := first; id < min(first+1000, v.size); id++ {
		ids = append(ids, id)
	}
	return ids, nil
}

func (v *verified) verification() consumer.Verification[int] {
	return consumer.Verification[int]{
		IDs:       v.ids,
		Consumer:  consumer.Config{Name: "indexer"},
		Publisher: consumer.Publisher{Pipeline: "shop"},
	}
}

func (v *verified) verify(t *testing.T) (report consumer.Report[int], err error) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := consumer.Sync[int, string]{Table: "public.products", Load: v.load}
		report, err = consumer.VerifyWith(t.Context(), s, v, v.verification(), func(context.Context) error {
			v.catchUps++
			v.handlePending()
			return nil
		})
	})
	return report, err
}

func failOn(bad int) func([]int) error {
	return func(ids []int) error {
		if slices.Contains(ids, bad) {
			return errors.New("invalid JSON")
		}
		return nil
	}
}

func TestVerify_LoadsEachRowOfEqualCopyOnce(t *testing.T) {
	v := newVerified(2500)
	report, err := v.verify(t)

	const want = "public.products: 2,500 compared, 0 wrong"
	if err != nil || report.String() != want || report.RepairCommand() != "" || v.loads != 2500 {
		t.Errorf("got %q and %v after loading %d rows, want %q after 2500", report, err, v.loads, want)
	}
}

func TestVerify_NamesWrongRowsAndTheirRepair(t *testing.T) {
	v := newVerified(2500)
	delete(v.stored, 7)
	delete(v.table, 1200)
	v.table[2400] = "changed unseen"
	v.write(8, "") // listed, but neither loaded nor stored
	v.onLoad = failOn(13)

	report, err := v.verify(t)
	const want = `public.products: 2,498 compared, 4 wrong
missing: 7
extra: 1200
different: 2400
unloadable: 13
Load fails with: invalid JSON
to repair, once the cause is fixed: kafkasync backfill start shop --table public.products --id 1200 --id 13 --id 2400 --id 7 --for indexer --watch`
	if err != nil || report.String() != want {
		t.Errorf("got %v and\n%s\nwant\n%s", err, report, want)
	}
}

// The rows have few values, so that one often changes back between two loads.
func TestVerify_FindsNoFalseDifferencesOnBusyTable(t *testing.T) {
	random := tier.Random(t)
	v := newVerified(1500)
	v.table[1499] = "changed unseen"
	v.onLoad = func([]int) error {
		for range 300 {
			v.write(random.IntN(100), []string{"", "on", "off"}[random.IntN(3)])
		}
		return nil
	}

	report, err := v.verify(t)
	if err != nil || report.Wrong() != 1 || !slices.Equal(report.Different.IDs, []int{1499}) {
		t.Errorf("got %v and\n%s\nwant only row 1499", err, report)
	}
}

func TestVerify_GivesUpOnRowThatNeverRests(t *testing.T) {
	v := newVerified(10)
	v.onLoad = func([]int) error {
		v.table[3] = fmt.Sprint("loaded at ", v.loads)
		return nil
	}

	report, err := v.verify(t)
	if err != nil || report.Wrong() != 0 || !slices.Equal(report.Busy.IDs, []int{3}) {
		t.Errorf("got %v and\n%s\nwant row 3 as busy", err, report)
	}
}

func TestVerify_KeepsBoundedNumberOfDifferences(t *testing.T) {
	v := newVerified(10_500)
	clear(v.table)

	report, err := v.verify(t)
	if err != nil || report.Extra.Count != 10_500 || len(report.Extra.IDs) != 100 {
		t.Errorf("got %v, %d extra rows and %d ids, want 10500 and 100", err, report.Extra.Count, len(report.Extra.IDs))
	}
	if v.catchUps != 7 {
		t.Errorf("got %d waits, want one at the start, and three for each of two parts", v.catchUps)
	}
	if got := report.RepairCommand(); strings.Contains(got, "--id") {
		t.Errorf("got %s, want a backfill of the whole table", got)
	}
}

func TestVerify_FailsInOutageWithoutBlamingRows(t *testing.T) {
	down := errors.New("the database is down")
	for _, loadsBefore := range []int{0, 1000} {
		v := newVerified(2500)
		calls := 0
		v.onLoad = func([]int) error {
			calls++
			if v.loads > loadsBefore {
				return down
			}
			return nil
		}

		if report, err := v.verify(t); !errors.Is(err, down) || report.Wrong() != 0 || calls > 40 {
			t.Errorf("after %d rows: got %v and %q in %d calls, want the outage in a few", loadsBefore, err, report, calls)
		}
	}
}

func TestVerify_RefusesIDsThatDoNotAdvance(t *testing.T) {
	v := newVerified(3)
	settings := v.verification()
	settings.IDs = func(context.Context, *int) ([]int, error) { return []int{0, 1, 2}, nil }

	s := consumer.Sync[int, string]{Load: v.load}
	_, err := consumer.VerifyWith(t.Context(), s, v, settings, func(context.Context) error { return nil })
	if err == nil || !strings.Contains(err.Error(), "returned the id 2 again") {
		t.Errorf("got %v, want an error about IDs", err)
	}
}

func TestVerify_RefusesConsumerWithoutOffsets(t *testing.T) {
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, "products"))
	if err != nil {
		t.Fatal(err)
	}
	defer cluster.Close()

	v := newVerified(3)
	settings := v.verification()
	settings.Consumer = consumer.Config{Brokers: cluster.ListenAddrs(), Topics: []string{"products"}, Name: "indexr"}
	settings.Position = func(context.Context) (string, error) { return "0/1", nil }

	s := consumer.Sync[int, string]{
		Table: "public.products", Load: v.load, KeepStale: true,
		Upsert: func(context.Context, []consumer.Item[int, string]) error { return nil },
		Delete: func(context.Context, []consumer.Ref[int]) error { return nil },
	}
	if _, err := consumer.Verify(t.Context(), s, v, settings); err == nil || !strings.Contains(err.Error(), "indexr has no committed offsets") {
		t.Errorf("got %v, want the name refused", err)
	}
}

// statusSequence answers each request with the backfills of the next status.
type statusSequence struct{ left []string }

func (s *statusSequence) RoundTrip(*http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	_, err := fmt.Fprintf(w, `{"cluster":{"leader":"a"},"backfills":[%s]}`, s.left[0])
	s.left = s.left[1:]
	return w.Result(), err
}

func TestVerify_WaitsOnlyForTouchesThatHadBegun(t *testing.T) {
	const (
		first  = `{"id":1,"pipeline":"shop","why":"touch","state":"running"}`
		later  = `{"id":2,"pipeline":"shop","why":"touch","state":"running"}`
		others = `{"id":3,"pipeline":"shop","why":"refresh","state":"running"},{"id":4,"pipeline":"blog","why":"touch","state":"running"},`
	)

	synctest.Test(t, func(t *testing.T) {
		statuses := &statusSequence{[]string{others + first, others + first + "," + later, others + later, ""}}
		p := consumer.Publisher{Nodes: []string{"a"}, Pipeline: "shop", Client: &http.Client{Transport: statuses}}

		if err := p.AwaitTouches(t.Context()); err != nil || len(statuses.left) != 1 {
			t.Errorf("got %v with %d statuses left, want the end at the third of four", err, len(statuses.left))
		}
	})
}

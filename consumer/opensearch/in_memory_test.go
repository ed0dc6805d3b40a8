package opensearch_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/consumer/consumertest"
	"github.com/kafkasync/kafkasync/consumer/opensearch"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func newInMemory(t *testing.T) (*opensearch.Index[int, product], *consumertest.SearchEngine) {
	t.Helper()
	engine := new(consumertest.SearchEngine)
	index, err := opensearch.New[int, product](opensearch.Config{URL: "http://search", Index: "products", Transport: engine})
	must(t, err)
	return index, engine
}

func TestSearchEngine_RunsIndexerInVirtualTime(t *testing.T) {
	const topic, table = "products", "public.products"
	index, engine := newInMemory(t)

	rows := map[int]product{1: {Name: "teapot"}, 2: {Name: "kettle"}, 3: {Name: "cup"}}
	indexer := index.Sync(table, func(_ context.Context, ids []int) (map[int]product, error) {
		found := maps.Clone(rows)
		maps.DeleteFunc(found, func(id int, _ product) bool { return !slices.Contains(ids, id) })
		return found, nil
	})

	consumertest.Run(t, consumer.Config{Topics: []string{topic}, DeadLetters: "dead"}, indexer, func(k *consumertest.Kafka) {
		wantAfter := func(step string, want ...string) {
			k.Pass(time.Minute)
			got := slices.Sorted(maps.Keys(consumertest.Documents[product](t, engine, "products")))
			if !slices.Equal(got, want) {
				t.Errorf("after %s: got the documents %v, want %v", step, got, want)
			}
		}

		engine.Fail(errors.New("connection refused"))
		k.Publish(consumertest.Insert(topic, table, 1), consumertest.Insert(topic, table, 2), consumertest.Insert(topic, table, 3))
		wantAfter("an outage")

		engine.Fail(nil)
		engine.Reject("2")
		wantAfter("a rejection", "1", "3")

		engine.Reject()
		k.Redrive(k.OpenDeadLetters()...)
		wantAfter("a redrive", "1", "2", "3")

		delete(rows, 3)
		k.Publish(k.Sweep(topic, table, 1))
		wantAfter("a sweep", "1", "2")

		k.Publish(consumertest.Truncate(topic, table)...)
		wantAfter("a truncate")
	})
}

func TestUpsert_BecomesSearchableInIndexWithoutRefreshes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		index, engine := newInMemory(t)

		for id, outage := range []error{nil, nil, errors.New("connection refused")} {
			must(t, index.Upsert(t.Context(), []consumer.Item[int, product]{{ID: id, Version: 2}}))
			engine.Fail(outage)
			<-time.After(7 * time.Second)
			engine.Fail(nil)
			<-time.After(7 * time.Second)

			if found, err := index.HasAll(t.Context(), []int{id}); err != nil || !found {
				t.Errorf("write %d: got %t (%v) from a search, want the document found", id, found, err)
			}
		}
	})
}

func TestSearchEngine_AnswersAsOpenSearchDoes(t *testing.T) {
	tier.Set(t, tier.Targets)
	seed := tier.Seed(t)
	inMemory, _ := newInMemory(t)

	got, want := runRandomCalls(t, inMemory, seed), runRandomCalls(t, newFixture[int](t, "").Index, seed)
	for i := range want {
		if got[i] != want[i] {
			t.Fatalf("after call %d: got %.500s, want %.500s", i, got[i], want[i])
		}
	}
}

// runRandomCalls writes with versions in any order, and returns what each call has left behind.
func runRandomCalls(t *testing.T, index *opensearch.Index[int, product], seed uint64) (states []string) {
	random := rand.New(rand.NewPCG(seed, 0))
	all := upTo(2500) // more than a page of a listing

	for call := range int64(30) {
		version := call + random.Int64N(10) + 1
		var items []consumer.Item[int, product]
		var refs []consumer.Ref[int]
		for _, id := range random.Perm(len(all))[:random.IntN(len(all))] {
			items = append(items, consumer.Item[int, product]{ID: id, Row: product{Name: fmt.Sprint(call)}, Version: version})
			refs = append(refs, consumer.Ref[int]{ID: id, Version: version})
		}

		switch random.IntN(6) {
		case 0:
			must(t, index.Truncate(t.Context(), version))
		case 1:
			must(t, index.Delete(t.Context(), refs))
		default:
			must(t, index.Upsert(t.Context(), items))
		}

		stale, staleErr := index.Stale(t.Context(), version)
		hasAll, hasErr := index.HasAll(t.Context(), all[:2])
		docs, readErr := index.Read(t.Context(), all)
		must(t, errors.Join(staleErr, hasErr, readErr))

		slices.Sort(stale)
		states = append(states, fmt.Sprintf("%t %v %s", hasAll, stale, fmt.Sprint(docs)))
	}
	return states
}

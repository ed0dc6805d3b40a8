package consumertest_test

import (
	"context"
	"math"
	"net/netip"
	"slices"
	"sync"
	"testing"

	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/consumer/consumertest"
)

func checkChange[T comparable](t *testing.T, id T, key, payload string) {
	t.Helper()
	m := consumertest.Change("rows", "shop.rows", id)
	if string(m.Key) != key || string(m.Value) != payload {
		t.Errorf("%T: got %s and %s, want %s and %s", id, m.Key, m.Value, key, payload)
	}

	for _, m.Value = range [][]byte{m.Value, nil} { // a tombstone has only the key
		if got, err := consumer.ID[T](&m); err != nil || got != id {
			t.Errorf("%T with the value %s: got %v (%v), want %v", id, m.Value, got, err, id)
		}
	}
}

func TestChange_BuildsValidMessageForEveryTypeOfID(t *testing.T) {
	type slug string
	type single struct{ Code string }
	type line struct {
		Tenant string     `json:"tenant_id"`
		Host   netip.Addr `json:"host,omitzero"`
		Note   string     `json:"-"`
		Line   int32
	}

	checkChange(t, int64(-7), `-7`, `{"id":-7}`)
	checkChange(t, uint64(math.MaxUint64), `18446744073709551615`, `{"id":18446744073709551615}`)
	checkChange(t, "a<\"ü\x01", "a<\"ü\x01", `{"id":"a<\"ü\u0001"}`)
	checkChange(t, slug("teapot"), `teapot`, `{"id":"teapot"}`)
	checkChange(t, true, `true`, `{"id":true}`)
	checkChange(t, float32(0.1), `0.1`, `{"id":0.1}`)
	checkChange(t, 1e21, `1e+21`, `{"id":1e+21}`)
	checkChange(t, math.Inf(-1), `-Infinity`, `{"id":"-Infinity"}`)
	checkChange(t, [2]byte{0, 255}, `00ff`, `{"id":"00ff"}`)
	checkChange(t, [16]byte{1, 15: 2}, `01000000-0000-0000-0000-000000000002`, `{"id":"01000000-0000-0000-0000-000000000002"}`)
	checkChange(t, netip.MustParseAddr("192.0.2.1"), `192.0.2.1`, `{"id":"192.0.2.1"}`)
	checkChange(t, single{"a"}, `a`, `{"Code":"a"}`)
	checkChange(t, line{Tenant: "acme", Host: netip.IPv6Loopback(), Line: 2},
		`["acme","::1",2]`, `{"tenant_id":"acme","host":"::1","Line":2}`)
}

func TestChange_PanicsForTypeThatIsNoID(t *testing.T) {
	for _, id := range []any{nil, []int{1}, struct{}{}, struct{ hidden int }{1}, new(7)} {
		func() {
			defer func() {
				if recover() == nil {
					t.Errorf("%T: got a message, want a panic", id)
				}
			}()
			consumertest.Change("rows", "shop.rows", id)
		}()
	}
}

func TestBuilders_DriveEveryFunctionOfSync(t *testing.T) {
	var mu sync.Mutex
	var calls []string
	var versions []int64
	note := func(call string, version int64) error {
		mu.Lock()
		defer mu.Unlock()
		calls, versions = append(calls, call), append(versions, version)
		return nil
	}

	handler := consumer.Sync[int, int]{
		Table:    "public.products",
		Load:     func(context.Context, []int) (map[int]int, error) { return nil, nil },
		Upsert:   func(context.Context, []consumer.Item[int, int]) error { return note("upsert", 0) },
		Delete:   func(_ context.Context, missing []consumer.Ref[int]) error { return note("delete", missing[0].Version) },
		Truncate: func(_ context.Context, version int64) error { return note("truncate", version) },
		Stale:    func(_ context.Context, version int64) ([]int, error) { return nil, note("stale", version) },
	}
	consumertest.Run(t, config(), handler, func(k *consumertest.Kafka) {
		k.Publish(consumertest.Truncate("products", "public.products")...)
		sweep := k.Sweep("products", "public.products", 1)
		k.Publish(consumertest.Delete("products", "public.products", 2))
		k.Publish(sweep)
	})

	if want := []string{"truncate", "truncate", "delete", "delete", "stale"}; !slices.Equal(calls, want) {
		t.Fatalf("got %q, want %q", calls, want)
	}
	if stale := versions[4]; stale <= max(versions[0], versions[1]) || stale >= versions[2] {
		t.Errorf("got the versions %d, want the last between those before and after the call of Sweep", versions)
	}
}

func TestWithPayload_IsReadByPayloadAndID(t *testing.T) {
	type row struct {
		ID     int64   `json:"id"`
		Title  string  `json:"title"`
		Parent *int64  `json:"parent_id"`
		Price  float64 `json:"price"`
	}
	want := row{ID: 7, Title: `a "<b>"`, Price: 9.5}
	m := consumertest.WithPayload(consumertest.Change("pages", "public.pages", 7), want)

	if want := `{"id":7,"title":"a \"<b>\"","parent_id":null,"price":9.5}`; string(m.Value) != want {
		t.Errorf("got %s, want %s", m.Value, want)
	}

	got, payloadErr := consumer.Payload[row](&m)
	id, idErr := consumer.ID[int64](&m)
	if got != want || id != 7 || payloadErr != nil || idErr != nil {
		t.Errorf("got %+v (%v) and the id %d (%v), want %+v", got, payloadErr, id, idErr, want)
	}
}

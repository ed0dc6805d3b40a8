package pipeline

import (
	"fmt"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
)

func TestStatus_CountsTablesOfManyTenantsInFewSeries(t *testing.T) {
	const tenants = 500
	s := NewStatus("shop")

	for i := range tenants {
		s.countBackfilledRows([]kafkasync.Message{{Table: fmt.Sprintf("tenant_%d.products", i), Op: kafkasync.Refreshed}})
	}
	s.countBackfilledRows([]kafkasync.Message{{Table: "tenant_499.products", Op: kafkasync.Created}, {Table: "public.plans", Op: kafkasync.Refreshed}})

	got := s.Snapshot(time.Now()).Changes
	if len(got) != 103 || got[TableOp{"*.products", kafkasync.Refreshed}] != tenants-100 || got[TableOp{"public.plans", kafkasync.Refreshed}] != 1 {
		t.Errorf("got %v, want 100 tenants and public.plans by name, and the other tenants together", got)
	}
	if got := s.ChangesByTable(); len(got) != 1 || got["tenant_499.products"] != 1 || s.insertCount("tenant_499.products") != 1 {
		t.Errorf("got %v, want the one insert under the name of its table", got)
	}
}

func TestRecentTombstones_ApplyToEveryTopicOfABatch(t *testing.T) {
	read := time.Date(2026, 11, 21, 10, 0, 0, 0, time.UTC)
	row := func(topic, key string) kafkasync.Message {
		return kafkasync.Message{Topic: topic, Key: []byte(key), Value: []byte("{}"), Committed: read}
	}

	g := newRecentTombstones()
	g.add([]kafkasync.Message{{Topic: "b", Key: []byte("1")}}, read.Add(time.Second))

	got, err := g.dropDeletedRows([]kafkasync.Message{row("a", "1"), row("b", "1"), row("b", "2"), row("c", "1")}, read.Add(2*time.Second))
	if err != nil || len(got) != 3 || string(got[1].Key) != "2" || got[2].Topic != "c" {
		t.Errorf("got %+v and %v, want all rows but the deleted one", got, err)
	}
}

package state

import (
	"reflect"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/sink"
	"github.com/kafkasync/kafkasync/source"
)

func checkBucket[T any](t *testing.T, s *State, b Bucket[T], want T) {
	t.Helper()
	if got := b.All(s); !reflect.DeepEqual(got, map[string]T{"shop": want}) {
		t.Errorf("bucket %s: got %#v, want only %#v for shop", b.name, got, want)
	}
}

func TestBuckets_SurviveSnapshotUntilTheirPipelineIsDeleted(t *testing.T) {
	at := time.Date(2026, 12, 1, 8, 30, 0, 123, time.UTC)
	claim := source.SlotClaim{Name: "slot", Server: "71"}
	topics := []sink.Topic{{Name: "products", ID: "5f2XQw", Ends: []int64{12, ^7}}, {Name: "variants"}}
	routes := map[string]string{"public.a": "products", "public.b": ""}

	s := New()
	for _, c := range []Put{
		PauseTimesBucket().Put("shop", at),
		SlotOverflowsBucket().Put("shop", []time.Time{at, at.Add(time.Hour)}),
		TopicOffsetsBucket().Put("shop", topics[:1]),
		TopicOffsetsBucket().Put("shop", topics),
		RoutesBucket().Put("shop", routes),
		QueryOnlyTablesBucket().Put("shop", []string{"public.b"}),
		TruncatesBucket().Put("shop", []string{"public.a", ""}),
		HorizonsBucket().Put("shop", []source.Horizon{"7@0/16"}),
		SlotClaimsBucket().Put("shop", claim),
		DefinitionsBucket().Put("shop", "tables"),
		DefinitionsHorizonBucket().Put("shop", "8"),
		NoticesBucket().Put("shop", "[]"),
		DeferredRowsBucket().Put("shop", "\x1f\x8b"),
		StoreRecordsBucket().Put("shop", "{}"),
	} {
		if _, err := applyBytes(t, &s, Encode(c)); err != nil {
			t.Fatal(err)
		}
	}

	restored, err := DecodeSnapshot(EncodeSnapshot(s))
	if err != nil {
		t.Fatal(err)
	}
	checkBucket(t, &restored, PauseTimesBucket(), at)
	checkBucket(t, &restored, SlotOverflowsBucket(), []time.Time{at, at.Add(time.Hour)})
	checkBucket(t, &restored, TopicOffsetsBucket(), topics)
	checkBucket(t, &restored, RoutesBucket(), routes)
	checkBucket(t, &restored, QueryOnlyTablesBucket(), []string{"public.b"})
	checkBucket(t, &restored, TruncatesBucket(), []string{"public.a", ""})
	checkBucket(t, &restored, HorizonsBucket(), []source.Horizon{"7@0/16"})
	checkBucket(t, &restored, SlotClaimsBucket(), claim)
	checkBucket(t, &restored, DeferredRowsBucket(), "\x1f\x8b")

	for _, c := range restored.PutsToDeletePipeline("shop") {
		mustApply(t, &restored, c)
	}
	if want := map[string]map[string]string{"stores": {"shop": "{}"}}; !reflect.DeepEqual(restored.buckets, want) {
		t.Errorf("got %q after the deletion, want only the store of that name", restored.buckets)
	}
}

func TestPut_LeavesDelaySettingsAlone(t *testing.T) {
	s := New()
	mustApply(t, &s, StoreRecordsBucket().Put("search", "{}"))

	if s.DelayRevision() != 0 || len(s.DelayRules()) != 0 {
		t.Errorf("got the rules %v at revision %d, want none at 0", s.DelayRules(), s.DelayRevision())
	}
}

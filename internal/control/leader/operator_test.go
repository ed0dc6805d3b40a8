package leader

import (
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

func TestRefineReason_PrefersKnownCauses(t *testing.T) {
	for want, store := range map[record.Reason]api.Store{
		record.ReasonDrift:    {},
		record.ReasonLoading:  {Filling: &api.StoreLoadProgress{}},
		record.ReasonDeferred: {Tables: []api.StoreTable{{}, {Deferred: &api.DeferredRows{}}}},
		record.ReasonPass:     {Reconciliation: &api.Reconciliation{Regular: "the clock"}},
		record.ReasonRejected: {MoreRefused: true},
	} {
		stale, current := record.Explanation{Reason: record.ReasonDrift}, record.Explanation{Reason: record.ReasonCurrent}
		refineReason(&stale, &store)
		if refineReason(&current, &store); stale.Reason != want || current.Reason != record.ReasonCurrent {
			t.Errorf("got %s and %s, want %s and current", stale.Reason, current.Reason, want)
		}
	}
}

func TestBackfillLead_IsBoundedAndKeepsStoreBusy(t *testing.T) {
	const page = 500
	for _, perSecond := range []int64{100, 2000, 50_000} {
		var lead backfillLead
		var queued int64
		for second := range int64(60) {
			now := time.Unix(second, 0)
			for lead.hasRoom(false, now) {
				lead.move(page, 0, now)
				queued += page
			}
			if queued > max(minLeadRows, 4*perSecond)+page || second > 10 && queued < perSecond {
				t.Fatalf("got %d queued rows after %d s, want one to four seconds of %d rows each", queued, second, perSecond)
			}
			applied := min(queued, perSecond)
			lead.move(0, applied, now)
			queued -= applied
		}
		lead.move(1e6, 0, time.Unix(60, 0))
		if later := time.Unix(70, 0); lead.hasRoom(false, later) || !lead.hasRoom(true, later) {
			t.Error("got the wrong room after uncounted rows, want room only once the store is idle")
		}
	}
}

func TestOutdatedProcessFault_NamesOnlyOlderReleases(t *testing.T) {
	older := record.Report{Definition: record.Definition{Hash: "1"}}
	live := []record.Report{{Definition: older.Definition, Paused: new(false)}, {Process: "could not set the store up"}}
	if before, after := outdatedProcessFault(live, ""), outdatedProcessFault(append(live, older), ""); before != nil || after == nil {
		t.Errorf("got %v and %v, want a fault only with the older process", before, after)
	}
}

func TestStoreAdvice_FitsTheBroker(t *testing.T) {
	for embedded, want := range map[bool]string{false: "correct kafka.brokers", true: "the embedded broker"} {
		s := &Leader{cfg: &config.Config{Embedded: embedded}}
		if got := s.withAdviceForConfigFile(kafkasync.Fault{Fix: "start Kafka, or correct Config.Brokers"}); !strings.Contains(got.Error(), want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestStoreAdvice_GrantsGroupsOfAllGenerations(t *testing.T) {
	s := &Leader{cfg: &config.Config{Name: "sync"}}
	got := s.withAdviceForOwnError(&kafkasync.Fault{Fix: "acls --group " + record.ConsumerGroupName("sync", "s", "1") + " --operation Read"})
	if want := "acls --group sync-store- --resource-pattern-type prefixed --operation Read"; !strings.Contains(got.Error(), want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

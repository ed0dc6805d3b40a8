package consumers

import (
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
)

// Each test here is a small plan for one fault, so that it outlasts a change of what the seeds
// draw.

func mustPass(t *testing.T, s setup, readers []readerSpec, events ...event) {
	t.Helper()
	p := plan{s, readers, events}
	result := play(t, p)

	if result.verdict != nil {
		t.Log(result.log)
		t.Fatalf("%s\n%s", result.verdict, p)
	}
	for _, e := range events {
		if result.struck[e.kind] == 0 {
			t.Errorf("got no effect of the event %q, want one", e.kind)
		}
	}
}

const second, minute = time.Second, time.Minute

var (
	oneSync     = []readerSpec{{kind: library}}
	twoSyncs    = []readerSpec{{kind: library}, {kind: library}}
	oneFrozen   = []readerSpec{{kind: frozen}}
	replicaSync = []readerSpec{{kind: library, fromReplica: true}}
)

func TestRebuild_LeavesCompactedTopicRightForOthers(t *testing.T) {
	mustPass(t, setup{compacted: true}, twoSyncs,
		event{kind: pause, reader: 1, lasts: 4 * minute},
		event{kind: write, at: 10 * second},
		event{kind: rebuild, at: 30 * second},
		event{kind: compact, at: 3 * minute})
}

func TestSweep_ReachesStoppedConsumerDespiteCompaction(t *testing.T) {
	mustPass(t, setup{compacted: true}, oneSync,
		event{kind: pause, lasts: 4 * minute},
		event{kind: detach, at: 10 * second},
		event{kind: write, at: minute, choice: 1},
		event{kind: write, at: minute + 5*second, choice: 2},
		event{kind: write, at: minute + 10*second, choice: 3},
		event{kind: compact, at: 3 * minute})
}

func TestRebuild_IsNotEndedByResendOfAnotherTable(t *testing.T) {
	mustPass(t, setup{sharedTopic: true}, oneSync,
		event{kind: pause, lasts: 3 * minute},
		event{kind: write, at: 10 * second},
		event{kind: retention, at: 2 * minute},
		event{kind: create, at: 150 * second})
}

func TestRebuild_RepeatsTruncateOfDroppedTable(t *testing.T) {
	mustPass(t, setup{sharedTopic: true}, oneSync,
		event{kind: pause, lasts: 3 * minute},
		event{kind: drop, at: 10 * second, choice: 1},
		event{kind: retention, at: 2 * minute})
}

func TestDroppedTable_SendsNoDelayMessages(t *testing.T) {
	mustPass(t, setup{sharedTopic: true, delayed: true}, oneSync,
		event{kind: write},
		event{kind: drop, at: 10 * second, lasts: 4 * minute, choice: 1})
}

func TestDroppedTable_BlocksNoSyncThatLags(t *testing.T) {
	mustPass(t, setup{sharedTopic: true}, oneSync,
		event{kind: pause, lasts: 30 * second},
		event{kind: write, at: 5 * second},
		event{kind: drop, at: 10 * second, lasts: 4 * minute, choice: 1})
}

func TestDroppedTable_DelaysNoOtherTableIfLoadSaysSo(t *testing.T) {
	mustPass(t, setup{sharedTopic: true}, []readerSpec{{kind: library, saysGone: true, isolates: true}},
		event{kind: pause, lasts: 30 * second},
		event{kind: write, at: 5 * second},
		event{kind: drop, at: 10 * second, lasts: 24 * minute, choice: 1})
}

func TestSweep_IsRepeatedForLaggingReplica(t *testing.T) {
	mustPass(t, setup{delayed: true}, replicaSync, event{kind: detach})
}

func TestBackfill_LeavesNoOldPayloadLast(t *testing.T) {
	mustPass(t, setup{compacted: true, payload: true, slowPages: true}, oneSync,
		event{kind: resend},
		event{kind: write, choice: 1},
		event{kind: write, at: second, choice: 2})
}

func TestBackfill_KeepsDelayMessagesOfEarlierRun(t *testing.T) {
	mustPass(t, setup{delayed: true}, replicaSync,
		event{kind: write, choice: 1},
		event{kind: killLeader, at: 5 * second},
		event{kind: resend, at: 12 * second})
}

func TestBackfill_KeepsDelayMessagesOfRepair(t *testing.T) {
	mustPass(t, setup{delayed: true}, replicaSync,
		event{kind: migrate},
		event{kind: rebuild, at: 10 * second})
}

// The reader has not had the rows of the backfill, so a second sweep would reload them all.
func TestSweep_IsNotRepeatedAfterFailedRestore(t *testing.T) {
	mustPass(t, setup{delayed: true}, oneSync,
		event{kind: resend},
		event{kind: failRestore, at: 10 * second})
}

func TestRebuild_WithholdsSweepOfFailedRestoreWithoutAutomaticBackfills(t *testing.T) {
	mustPass(t, setup{backfill: backfill.Off}, oneSync,
		event{kind: failRestore, lasts: minute, choice: 1},
		event{kind: rebuild, at: 2 * minute})
}

func TestDroppedTable_RepeatsTruncateInTopicWithoutTables(t *testing.T) {
	for _, readers := range [][]readerSpec{oneSync, oneFrozen} {
		for _, leaving := range []eventKind{pause, expireOffsets} {
			mustPass(t, setup{}, readers,
				event{kind: leaving, lasts: 3 * minute},
				event{kind: drop, at: 10 * second, choice: 1},
				event{kind: retention, at: 150 * second})
		}
	}
}

func TestDroppedTable_ReportsReaderThatIsBlockedInTopicWithoutTables(t *testing.T) {
	mustPass(t, setup{}, oneFrozen,
		event{kind: pause, lasts: 30 * second},
		event{kind: write, at: 5 * second},
		event{kind: drop, at: 10 * second, choice: 1})
}

func TestBackfill_KeepsDelayMessagesOfTouchedRows(t *testing.T) {
	for _, kind := range []eventKind{touch, touchAll} {
		mustPass(t, setup{delayed: true, touch: byCondition}, replicaSync,
			event{kind: kind, choice: 4},
			event{kind: resend, at: 10 * second})
	}
}

func TestRebuild_ComesForClientThatHasNothingToCommit(t *testing.T) {
	mustPass(t, setup{}, oneFrozen,
		event{kind: expireOffsets, lasts: 3 * minute},
		event{kind: write, at: 10 * second},
		event{kind: retention, at: 150 * second})
}

func TestResend_ApprovesNoLaterLoss(t *testing.T) {
	mustPass(t, setup{slowPages: true}, oneSync,
		event{kind: resend, table: 1},
		event{kind: failRestore, at: 700 * time.Millisecond, lasts: 15 * second, table: 1, choice: 125})
}

func TestRebuild_DoesNotCountIfItsSweepWasCompactedBeforeReturn(t *testing.T) {
	mustPass(t, setup{compacted: true, slowPages: true}, oneSync,
		event{kind: pause, at: 1900 * time.Millisecond, lasts: 94 * second},
		event{kind: write, at: 2400 * time.Millisecond, table: 2, choice: 548},
		event{kind: deleteTopic, at: 6400 * time.Millisecond, table: 2, choice: 77},
		event{kind: write, at: 12200 * time.Millisecond, table: 2, choice: 381},
		event{kind: rebuild, at: 15700 * time.Millisecond, table: 2, choice: 78},
		event{kind: compact, at: 95300 * time.Millisecond, table: 2, choice: 479})
}

func TestStatus_IsNotWellWhileStandbyHoldsUpRepair(t *testing.T) {
	mustPass(t, setup{delayed: true}, replicaSync,
		event{kind: detach},
		event{kind: lateCommit, at: 6 * second, lasts: 4 * minute})
}

func TestLateCommit_ReachesConsumerAfterItsDelayMessage(t *testing.T) {
	late := event{kind: lateCommit, lasts: 3 * minute}
	mustPass(t, setup{delayed: true}, oneSync, late)
	mustPass(t, setup{delayed: true}, oneSync, late, event{kind: killLeader, at: 2 * minute})
}

func TestRename_LeavesNoConsumerStale(t *testing.T) {
	for _, choice := range []uint64{0, keepsTopic, losesRule, leavesView, leavesView | dropsView | losesRule} {
		mustPass(t, setup{}, oneSync,
			event{kind: rename, lasts: minute, choice: choice},
			event{kind: write, at: second, choice: 1},
			event{kind: write, at: 40 * second, choice: 2})
	}
}

func TestRename_KeepsTouches(t *testing.T) {
	mustPass(t, setup{touch: byCondition}, oneSync,
		event{kind: rename, choice: losesRule},
		event{kind: touch, at: minute, choice: 4})
}

func TestRename_OutOfAllRulesLetsOperatorRemoveRows(t *testing.T) {
	mustPass(t, setup{sharedTopic: true}, oneSync,
		event{kind: rename, choice: losesRule},
		event{kind: drop, at: 20 * second})
}

func TestRename_AsksForNoRebuildOfOldTopic(t *testing.T) {
	mustPass(t, setup{}, oneSync,
		event{kind: expireOffsets, lasts: 4 * minute},
		event{kind: rename, at: 30 * second, choice: losesRule})
}

func TestSwap_ResendsNewTableAfterNameWasVacant(t *testing.T) {
	mustPass(t, setup{namedTables: true, compacted: true, payload: true}, oneSync,
		event{kind: swap, lasts: 30 * second, choice: 1})
}

func TestRefusedTopic_DelaysNoOtherTable(t *testing.T) {
	mustPass(t, setup{}, oneSync,
		event{kind: refuseTopics, lasts: 2 * minute, choice: 1},
		event{kind: create, at: 10 * second},
		event{kind: write, at: 30 * second, table: firstTables},
		event{kind: write, at: 40 * second})
}

func TestRename_KeepsLossOfGroupWithoutOffsets(t *testing.T) {
	mustPass(t, setup{compacted: true}, oneFrozen,
		event{kind: deleteTopic},
		event{kind: rename, at: 20 * second, choice: losesRule})
}

func TestRename_LeavesNoGapToFormerNameWithoutMessages(t *testing.T) {
	mustPass(t, setup{sharedTopic: true, namedTables: true}, oneSync,
		event{kind: rename, choice: leavesView | isPrepared},
		event{kind: detach, at: minute})
}

func TestRename_IsReportedAlthoughOtherRulesHaveItsTopic(t *testing.T) {
	mustPass(t, setup{sharedTopic: true, namedTables: true}, oneSync,
		event{kind: swap, at: 2 * second},
		event{kind: rename, at: 3 * second, choice: losesRule})
}

func TestDeadLetters_OfCompactedTopicAreClosedByRebuild(t *testing.T) {
	mustPass(t, setup{compacted: true, payload: true}, []readerSpec{{kind: library, deadLetters: true}},
		event{kind: poison, lasts: minute},
		event{kind: detach, at: 10 * second})
}

func TestLag_ForgetsChangeThatRecoveryHasSkipped(t *testing.T) {
	mustPass(t, setup{sharedTopic: true}, oneSync,
		event{kind: refuseTopics, lasts: 100 * second},
		event{kind: write, at: 40 * second},
		event{kind: loseWAL, at: 50 * second})
}

func TestRename_KeepsNoFormerNameForViewOfAnotherTable(t *testing.T) {
	mustPass(t, setup{}, oneSync,
		event{kind: swap, at: 2 * second},
		event{kind: rename, at: 3 * second, choice: leavesView | losesRule})
}

package leader

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/raftstate"
)

// pauseTimeout is how long 'store pause' waits for the processes to finish their batches.
const pauseTimeout = 15 * time.Second

func resumeCommand(store string) string {
	return api.PauseStore{Store: store, Resume: true}.CommandLine()
}

// Pause pauses or resumes one store, or all stores.
func (s *Leader) Pause(ctx context.Context, o api.PauseStore) (api.Result, error) {
	if err := cmp.Or(cluster.RequireLeader(s.records), s.records.Ready()); err != nil {
		return api.Result{}, err
	}
	names := slices.Sorted(maps.Keys(s.records.Stores()))
	if o.Store != "" {
		names = slices.DeleteFunc(names, func(name string) bool { return name != o.Store })
	}
	if len(names) == 0 {
		return api.Result{}, api.Refuse(api.NotFound, "there is no store "+cmp.Or(o.Store, "at all")+" whose initial load has begun", "",
			"'kafkasync store list' shows the stores")
	}
	var caveat string
	var err error
	if !o.Resume {
		if caveat, err = s.checkPauseSupport(ctx, names); err != nil {
			return api.Result{}, err
		}
	}
	now := time.Now().UTC().Truncate(time.Millisecond)
	err = s.forEachStore(func(name string) error {
		if !slices.Contains(names, name) {
			return nil
		}
		return s.lockAndUpdateStoreRaftState(ctx, name, func(r *record.Record) {
			r.Paused = cmp.Or(r.Paused, now)
			if o.Resume {
				r.Paused = time.Time{}
			}
		})
	})
	if err != nil {
		return api.Result{}, err
	}
	if o.Resume {
		return api.Result{Done: true, Text: "Resumed " + human.ListUpTo(names, 5) + ". 'kafkasync store list' shows the remaining lag."}, nil
	}
	if !s.awaitPause(ctx, names) {
		if err := cluster.RequireLeader(s.records); err != nil { // the processes confirm to the new leader
			return api.Result{}, err
		}
		caveat += " A store process has not confirmed the pause yet, and may still be working."
	}
	return api.Result{Done: true, Text: fmt.Sprintf("Paused %s. The pause survives restarts, and the pipeline keeps reading. "+
		"To resume, run '%s'. Note that %s.%s", human.ListUpTo(names, 5), resumeCommand(o.Store), s.retentionRisk(now), caveat)}, nil
}

// checkPauseSupport refuses a pause that a node or a store process would ignore. An unreachable
// node only causes a caveat, because a pause is most needed during an incident.
func (s *Leader) checkPauseSupport(ctx context.Context, names []string) (caveat string, err error) {
	replies := cluster.PollNodes[cluster.SelfReport](ctx, s.records, cluster.OtherNodeIDs(s.records.Status()), cluster.AskSelfReport, nil)
	fault := cluster.OutdatedNodesFault(raftstate.StorePausesSince, "store pause", replies)
	for _, name := range names {
		_, live := s.storeStateAndLiveReports(name, nil)
		fault = cmp.Or(fault, outdatedProcessFault(live, "store pause"))
	}
	if fault != nil {
		return "", &api.Refusal{Code: api.Unavailable, Fault: *fault}
	}
	if silent := cluster.SilentNodes(replies); len(silent) > 0 {
		caveat = " There was no response from " + human.FormatNodeIDs(silent) + "; a leader on an older release would end the pause."
	}
	return caveat, nil
}

// outdatedProcessFault names a process of a release without pause and explain; nil if there is
// none. A process that could not set the store up reports no definition, and does no work.
func outdatedProcessFault(live []record.Report, command string) *kafkasync.Fault {
	at := slices.IndexFunc(live, func(r record.Report) bool { return r.Paused == nil && r.Definition.Hash != "" })
	if at < 0 {
		return nil
	}
	return &kafkasync.Fault{
		What: "the store process " + live[at].Process + " runs a release that does not support " + command, Fix: "upgrade or stop that process",
	}
}

// awaitPause reports whether all processes have stopped their work within pauseTimeout.
func (s *Leader) awaitPause(ctx context.Context, names []string) bool {
	ctx, cancel := context.WithTimeout(ctx, pauseTimeout)
	defer cancel()
	working := func(name string) bool {
		_, live := s.storeStateAndLiveReports(name, nil)
		return len(live) == 0 && !s.allProcessesHadTimeToReport() ||
			slices.ContainsFunc(live, func(r record.Report) bool { return r.Paused != nil && !*r.Paused })
	}
	return wait.Until(ctx, func() (bool, error) {
		return !slices.ContainsFunc(names, working), cluster.RequireLeader(s.records)
	}) == nil
}

// retentionRisk says when the broker may delete messages that a paused store has not read.
func (s *Leader) retentionRisk(paused time.Time) string {
	// Kafka's default for messages, and for the offsets of a group without members.
	retention, whose := 7*24*time.Hour, "Kafka's default retention"
	if ms, err := strconv.ParseInt(s.cfg.Kafka.Topics.Config["retention.ms"], 10, 64); err == nil && ms > 0 && ms < retention.Milliseconds() {
		retention, whose = time.Duration(ms)*time.Millisecond, "the configured retention.ms"
	}
	if s.cfg.Embedded {
		retention, whose = s.EmbeddedRetention, "the embedded broker's retention"
	}
	return "a pause beyond " + paused.Add(retention).UTC().Format("2006-01-02 15:04 UTC") + " exceeds " + whose + ", and then forces a reindex"
}

// addPauseStatus shows a paused store as waiting, because existing clients know no other state.
func (s *Leader) addPauseStatus(one *api.Store, known *record.Record, live []record.Report) {
	if !known.IsPaused() || one.Removed {
		return
	}
	one.State, one.PausedSince = api.StoreWaiting, &known.Paused
	one.LastError = api.LastErrorOf(&kafkasync.Fault{
		What: "an operator paused the store at " + known.Paused.Format(time.DateTime+" MST"),
		Risk: s.retentionRisk(known.Paused), Fix: resumeCommand(one.Name),
	})
	if fault := outdatedProcessFault(live, "store pause"); fault != nil {
		one.Warnings = append(slices.Clone(one.Warnings), *fault)
	}
}

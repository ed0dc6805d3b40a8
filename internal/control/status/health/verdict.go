// Package health evaluates a cluster status. It lists the problems, each with its cause, risk and
// fix, and the work in progress. The status page and the CLI both use it, so they show the same
// verdict.
package health

import (
	"fmt"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/diagnosis"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/store/condition"
)

const (
	// maxLag is how far a pipeline or a delayer may fall behind before the status reports a
	// problem.
	maxLag = 60 // seconds
	// maxIdle is how long a consumer may make no progress: enough for a restart and a rebalance.
	maxIdle = 120 // seconds
	// failedShownFor is how long the status reports a failed backfill. The report ends earlier if a
	// newer backfill of the same table is started.
	failedShownFor = 24 * time.Hour
	// failedTouchShownFor is how long the status reports a failed touch backfill.
	// The time is short because a backfill of the whole table replaces the failed backfill. If the
	// cause persists, the replacement fails too, and is reported instead.
	failedTouchShownFor = time.Hour
)

// fixWait is the default fix for an error that may be transient.
const fixWait = "wait: kafkasync retries automatically\n" +
	"if the problem persists, run 'kafkasync check', which tests the config file and the servers"

// Verdict summarizes the health of a cluster.
type Verdict struct {
	Text     string    // without a final full stop
	Problems []Problem // grave problems first; empty if healthy
	Behind   bool      // the cluster is healthy, but Text is about a store that is far behind
}

// UnmergedProblems returns the problems of a status before those with one cause are merged.
func UnmergedProblems(s *api.Status, now time.Time) []Problem {
	return slices.Concat(
		pipelineErrorProblems(s), nodeProblems(s), serverProblems(s), pipelineLagProblems(s), missingTableProblems(s), rejectedSchemaProblems(s),
		backfillProblems(s, now), allStoreProblems(s), unrepairedGapProblems(s), delayProblems(s), unusedTopicProblems(s),
		expiredConsumerProblems(s), idleConsumerProblems(s), deadLetterProblems(s), uncheckedConsumerProblems(s, now),
		slowFirstStartProblems(s),
	)
}

// Evaluate returns the verdict on a status, with every problem that needs an operator's attention.
func Evaluate(s *api.Status, now time.Time) Verdict {
	found := UnmergedProblems(s, now)
	blamePipelines(found, s)
	found = moveToFront(found, func(p Problem) bool { return p.Grave })
	AddSince(found, s)

	v := Verdict{Problems: mergeByCause(found)}
	if len(found) > 0 {
		v.Text = found[0].What
		return v
	}

	var starting []string
	for _, p := range s.Pipelines {
		if p.State != "streaming" {
			starting = append(starting, p.Name)
		}
	}

	loading := loadingStoreNames(s)
	unmeasured := unmeasuredStoreNames(s)
	unchecked := uncheckedStoreNames(s)
	overdue := tablesLongAwaitingTurn(s.Gaps, now)

	const published = "New changes are being published, but "
	switch {
	case len(s.Pipelines) == 0:
		v.Text = "No pipeline status is available yet"
	case len(starting) > 0:
		v.Text = formatPipelineHeadline(starting, "is starting", "are starting")
	case farBehindText(s.Stores) != "":
		v.Text = farBehindText(s.Stores)
		v.Behind = true
	case len(loading) > 1:
		v.Text = published + "stores " + human.ListUpTo(loading, 3) + " are still loading"
	case len(loading) > 0:
		v.Text = published + "store " + loading[0] + " is still loading"
	case pendingBackfillsText(s) != "":
		v.Text = published + pendingBackfillsText(s)
	case len(overdue) > 0:
		v.Text = published + "consumers may hold stale rows of " + human.ListUpTo(overdue, 3) + " until a routine repair"
	case rebuildingConsumersText(s) != "":
		v.Text = published + rebuildingConsumersText(s)
	case len(unmeasured) > 0:
		v.Text = published + "the staleness of " + human.ListUpTo(unmeasured, 3) + " is not known yet"
	case len(unchecked) > 0:
		v.Text = published + "spot checks have not confirmed the documents of " + human.ListUpTo(unchecked, 3) + " yet"
	case len(s.Pipelines) == 1:
		v.Text = "All is well: pipeline " + s.Pipelines[0].Name + " publishes every change" + storesInSyncText(s.Stores)
	default:
		v.Text = "All is well: " + human.Pluralize(len(s.Pipelines), "pipeline") + " publish every change" + storesInSyncText(s.Stores)
	}
	return v
}

// pendingBackfillsText returns a clause for the verdict, such as "the existing rows are still being
// sent". It covers backfills for the initial snapshot and for missed changes, because consumers
// lack rows until these finish. It returns "" if no such backfill is pending.
func pendingBackfillsText(s *api.Status) string {
	text := ""
	for _, g := range s.Gaps {
		switch {
		case !g.Closing || g.Turn != nil:
		case g.IsInitialSnapshot():
			return "the existing rows are still being sent"
		default:
			text = "tables with missed changes are still being resent"
		}
	}
	return text
}

// pipelineErrorProblems returns the errors of the pipelines, grouped because pipelines often share
// an error, such as an unreachable Kafka or a cluster without a leader.
func pipelineErrorProblems(s *api.Status) (found []Problem) {
	groups := slicesx.GroupBy(s.Pipelines, func(p *api.Pipeline) ([2]string, bool) { return [2]string{p.Shown(), p.Error}, p.Error != "" })
	for _, group := range groups {
		var names []string
		grave := false
		for _, p := range group {
			names = append(names, p.Name)
			// A stall of a few seconds, such as on a busy broker, usually resolves itself.
			grave = grave || p.State == "stopped" || p.LagSeconds < 0 || p.LagSeconds >= catchUpLag
		}

		var about string
		state := group[0].Shown()
		switch state {
		case "stopped":
			about = formatPipelineHeadline(names, "has stopped: ", "have stopped: ")
		case "starting":
			about = formatPipelineHeadline(names, "has not started yet: ", "have not started yet: ")
		case "paused": // the error message starts with "paused by"
			about = formatPipelineHeadline(names, "has been ", "have been ")
		default:
			about = formatPipelineHeadline(names, "is waiting: ", "are waiting: ")
		}

		p := problemFromLastError(group[0].LastError, "pipeline "+human.ListUpTo(names, 5), about)
		for _, name := range names {
			p = p.as("pipeline", name, aspectOfState(state))
			if reason := group[0].Text().Reason; reason == faultkind.Paused || reason == faultkind.AwaitsResume {
				p.Buttons = append(p.Buttons, resumeButton(name))
			}
		}

		if p.Fix == "" && state != "stopped" {
			p.Fix = fixWait
		}
		p.Grave = grave
		found = append(found, p)
	}
	return found
}

func formatPipelineHeadline(names []string, singular, plural string) string {
	if len(names) == 1 {
		return "Pipeline " + names[0] + " " + singular
	}
	return "Pipelines " + human.ListUpTo(names, 5) + " " + plural
}

func nodeProblems(s *api.Status) (found []Problem) {
	for _, n := range s.Cluster.Nodes {
		if n.Error == "" {
			continue
		}

		one := problemFromLastError(n.LastError, "", "")
		one.cause = "" // do not merge: "it" is a different node each time
		one.What = (&condition.Condition{Text: n.Text()}).HeadlineOf("Node " + n.ID)
		found = append(found, one.as("node", n.ID, "error"))
	}
	return found
}

func serverProblems(s *api.Status) (found []Problem) {
	for i := range s.Pipelines {
		for _, f := range s.Pipelines[i].Warnings {
			one := Problem{What: "Pipeline " + s.Pipelines[i].Name + ": " + f.What, Risk: f.Risk, Fix: f.Fix}
			found = append(found, one.as("pipeline", s.Pipelines[i].Name, "warning"))
		}
	}
	return found
}

func pipelineLagProblems(s *api.Status) (found []Problem) {
	for i := range s.Pipelines {
		p := &s.Pipelines[i]
		if p.Error != "" || p.LagSeconds < maxLag || hasNeverStarted(p) {
			continue
		}

		one := Problem{What: fmt.Sprintf("Pipeline %s is %s behind its database", p.Name, human.Seconds(p.LagSeconds))}
		one.who = "pipeline " + p.Name
		one.cause = sharedStageCause(p.Name, api.StageLog)
		switch {
		case p.ReplicaLagSeconds > p.LagSeconds/2:
			one.What = fmt.Sprintf("Pipeline %s reads from a replica that is %s behind its primary", p.Name, human.Seconds(p.ReplicaLagSeconds))
			one.Fix = "find out why the replica lags (see SHOW REPLICA STATUS), or point the source URL at the primary"
		case p.CatchUpSeconds != nil:
			one.Fix = "wait: the pipeline will catch up in about " + human.Seconds(*p.CatchUpSeconds)
		case p.Transaction != nil:
			one.Fix = "wait: the pipeline is publishing a large transaction"
		default:
			one.Fix = diagnosis.PipelineLagFix
		}
		found = append(found, one.as("pipeline", p.Name, "lag"))
	}
	return found
}

// hasNeverStarted reports whether a pipeline has no position yet, so that it cannot be behind.
func hasNeverStarted(p *api.Pipeline) bool { return p.State == "starting" && p.Position == "" }

// slowFirstStartProblems belong last, because another problem is usually their cause: a pipeline
// waits for its stores to name their tables.
func slowFirstStartProblems(s *api.Status) (found []Problem) {
	for i := range s.Pipelines {
		if p := &s.Pipelines[i]; p.Error == "" && p.LagSeconds >= maxLag && hasNeverStarted(p) {
			one := Problem{
				What: "Pipeline " + p.Name + " has not started yet",
				Fix:  "fix the problems above, if any; otherwise run 'kafkasync check', which tests the database and Kafka",
			}
			found = append(found, one.as("pipeline", p.Name, "start"))
		}
	}
	return found
}

func delayProblems(s *api.Status) (found []Problem) {
	for _, d := range SummarizeDelayMessagesByDelay(s.Delays) {
		delay := human.Duration(d.DelayMS)
		due := "(due " + delay + " after each change)"

		for _, e := range d.Errors {
			which := due
			if len(e.Topics) < len(d.Topics) {
				which = "of " + human.ListUpTo(e.Topics, 3) + " " + which
			}
			one := problemFromLastError(e.LastError, "the delay messages "+which, "The delay messages "+which+" are blocked: ")
			found = append(found, one.as("delay", delay, "error"))
		}

		if d.LateSeconds >= maxLag && len(d.Errors) == 0 {
			found = append(found, Problem{
				What: fmt.Sprintf("The delay messages %s are being sent %s late", due, human.Seconds(d.LateSeconds)),
				Fix:  "if the lag persists, check the node logs and the load on Kafka",
			}.as("delay", delay, "lag"))
		}

		if d.Lost > 0 {
			found = append(found, Problem{
				What: human.Pluralize(int(d.Lost), "delay message") + " " + due + " could not be sent, " +
					"because Kafka had already deleted the original messages",
				Detail: "affected topics: " + human.ListUpTo(d.topicsWithLosses(), 3),
				Fix: "resend the rows with 'kafkasync backfill start', unless they were already resent or no consumer needs them\n" +
					"then clear this warning: " + api.Acknowledge{}.CommandLine(),
				Buttons: []StatusPageButton{acknowledgeButton()},
			}.as("delay", delay, "lost"))
		}
	}
	return found
}

// unusedTopicProblems reports the topics that no table is routed to any more. A topic is reported
// only while its last messages await their delay. The topic of a dropped table stays in the status,
// and would otherwise be reported forever.
func unusedTopicProblems(s *api.Status) (found []Problem) {
	var topics []string
	for _, d := range s.Delays {
		if d.Deserted && d.Waiting > 0 && !slices.Contains(topics, d.Topic) {
			topics = append(topics, d.Topic)
		}
	}

	if len(topics) == 0 {
		return nil
	}

	which := "topic " + topics[0]
	if len(topics) > 1 {
		which = "the topics " + human.ListUpTo(topics, 3)
	}
	return []Problem{{
		What:   "Consumers of " + which + " get no new messages",
		Detail: "the table was renamed, dropped or routed to a different topic",
		Fix: "if the table was renamed, switch the consumers to the table's new topic, " +
			"or set 'topic: " + topics[0] + "' in the table's rule\nif the table was dropped, no action is needed",
		IDs: []string{"cluster/all/unused-topics"},
	}}
}

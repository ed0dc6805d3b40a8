package main

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/diagnosis"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// writeStatus prints a status as text: the health verdict, then the pipelines, then the other
// sections, which do not repeat the problems.
func writeStatus(w io.Writer, s api.Status, allTables bool, now time.Time) error {
	// "All is well" must not rest on an absent list: before an upgrade, the node sends none.
	if s.Conditions == nil {
		s.Conditions = diagnosis.OfCluster(&s, now)
	}
	escapeNewlines(&s)

	var text strings.Builder
	appendHealthSummary(&text, health.Evaluate(&s, now))
	appendUnappliedConfigEdits(&text, s.Cluster)

	appendTableIfNotEmpty(&text, pipelineTableRows(&s))
	for i := range s.Pipelines {
		appendPipelineDetails(&text, &s, &s.Pipelines[i], allTables)
	}
	appendStores(&text, s.Stores)

	appendTableIfNotEmpty(&text, consumerTableRows(&s))
	appendBacklogAdvice(&text, &s)
	if len(s.Consumers) == 0 && !s.ConsumersKnown {
		text.WriteString("\nconsumers: unknown until the leader has read the consumer groups from Kafka\n")
	}
	if note := health.ConsumerListingNote(&s); note != "" {
		text.WriteString("\nconsumers: " + note + "\n")
	}

	appendDelayTable(&text, s.Delays, now)
	appendTableIfNotEmpty(&text, backfillTableRows(activeBackfills(s.Backfills)))
	appendTableIfNotEmpty(&text, deletesTableRows(s.WithheldDeletes))
	appendTableIfNotEmpty(&text, gapTableRows(slicesx.WithoutFunc(s.Gaps, func(g api.Gap) bool {
		return g.IsInitialSnapshot() || g.ShouldListAsProblem()
	})))
	appendTableIfNotEmpty(&text, repairTableRows(s.Repairs))
	appendTableIfNotEmpty(&text, noticeTableRows(s.Notices))

	appendCluster(&text, s.Cluster)
	_, err := io.WriteString(w, text.String())
	return err
}

// appendHealthSummary prints "All is well", or the problems, the most severe first.
func appendHealthSummary(text *strings.Builder, v health.Verdict) {
	if len(v.Problems) == 0 {
		text.WriteString(v.Text + "\n")
	}
	for i := range v.Problems {
		if i > 0 {
			text.WriteByte('\n')
		}
		appendProblem(text, &v.Problems[i])
	}
}

// appendUnappliedConfigEdits prints each node's config file changes that still need a reload or a
// restart.
func appendUnappliedConfigEdits(text *strings.Builder, c api.Cluster) {
	for _, n := range c.Nodes {
		for _, f := range n.PendingConfig {
			text.WriteByte('\n')
			appendProblem(text, &health.Problem{What: "Node " + n.ID + ": " + f.What, Fix: f.Fix})
		}
	}
}

// appendProblem prints a problem's summary, and below it the details, risk and fix.
func appendProblem(text *strings.Builder, p *health.Problem) {
	lines := []string{p.What}
	if !p.Since.IsZero() {
		ago := human.Seconds(max(0, time.Since(p.Since).Seconds()))
		lines = append(lines, withLabel("since", p.Since.UTC().Format(momentLayout)+" ("+ago+" ago)"))
	}
	if p.Detail != "" {
		lines = append(lines, human.IndentAfterFirstLine("  ", withLabel("details", p.Detail)))
	}
	if p.Redacted {
		lines = append(lines, withLabel("not shown", "text that can quote row data; set http.token in the config file, or see the log"))
	}
	if len(p.Tables) > 0 {
		lines = append(lines, withLabel("tables", human.AbridgedList(p.Tables, maxListedTables)))
	}
	if len(p.Also) > 0 {
		lines = append(lines, withLabel("also affects", human.ListUpTo(p.Also, 5)))
	}

	text.WriteString(strings.Join(append(lines, riskAndFixLines(p.Risk, p.Fix)...), "\n  ") + "\n")
}

// appendTableIfNotEmpty prints an empty line and a table, unless the table has only its header row.
func appendTableIfNotEmpty(text *strings.Builder, rows [][]string) {
	if len(rows) > 1 {
		text.WriteByte('\n')
		appendTable(text, rows)
	}
}

// appendCluster prints the nodes. It shows the cluster id and the Raft lag only while the cluster
// has a problem.
func appendCluster(text *strings.Builder, c api.Cluster) {
	rows := [][]string{{"NODE", "ROLE", "BEHIND", "ADDRESS"}}
	for _, n := range c.Nodes {
		rows = append(rows, []string{n.ID, n.Role, health.FormatRaftLag(n, c.Leader), cmp.Or(n.Address, "not known")})
	}

	name := "cluster " + cmp.Or(c.ID, "(no id assigned yet)")
	if !c.Troubled() {
		name = human.PluralizeWithoutCommas(len(c.Nodes), "node")
		rows = deleteColumns(rows, "BEHIND")
	}
	fmt.Fprintf(text, "\n%s, %s\n", name, clusterSummary(c))
	appendTableIfNotEmpty(text, rows)
}

// deleteColumns removes the columns with the given headings from rows, in place.
func deleteColumns(rows [][]string, headings ...string) [][]string {
	for _, heading := range headings {
		at := slices.Index(rows[0], heading)
		for i := range rows {
			rows[i] = slices.Delete(rows[i], at, at+1)
		}
	}
	return rows
}

// clusterSummary names the leader and the unreachable nodes.
func clusterSummary(c api.Cluster) string {
	voters := 0
	var silent, lost []string
	for _, n := range c.Nodes {
		votes := n.Role != "learner" && n.Role != "awaited"
		if votes {
			voters++
		}
		if !n.Reachable {
			silent = append(silent, n.ID)
			if votes {
				lost = append(lost, n.ID)
			}
		}
	}

	text := "leader " + c.Leader
	if c.Leader == "" {
		text = "no leader"
		if voters > 1 && voters-len(lost) <= voters/2 {
			text += ", no majority"
		}
	}
	if len(silent) > 0 {
		text += fmt.Sprintf(", %d of %s unreachable: %s",
			len(silent), human.PluralizeWithoutCommas(len(c.Nodes), "node"), strings.Join(silent, ", "))
	}
	return text
}

// pipelineTableRows returns a header row and one table row per pipeline. The columns EPOCH and
// POSITION are omitted if all pipelines are streaming.
func pipelineTableRows(s *api.Status) [][]string {
	rows := [][]string{{"PIPELINE", "STATE", "BEHIND", "FOR", "NODE", "EPOCH", "POSITION"}}
	for _, p := range s.Pipelines {
		rows = append(rows, []string{
			p.Name, p.Shown(), human.Size(p.LagBytes), human.Seconds(p.LagSeconds), cmp.Or(p.Holder, "none"),
			strconv.FormatUint(p.Epoch, 10), cmp.Or(p.Position, "none yet"),
		})
	}

	if !slices.ContainsFunc(s.Pipelines, func(p api.Pipeline) bool { return p.State != "streaming" }) {
		return deleteColumns(rows, "EPOCH", "POSITION")
	}
	return rows
}

// appendPipelineDetails prints the details of a pipeline that do not fit into its row.
func appendPipelineDetails(text *strings.Builder, s *api.Status, p *api.Pipeline, allTables bool) {
	listed := maxListedTables
	if allTables {
		listed = len(p.Tables)
	}
	fmt.Fprintf(text, "\n%s\n  tables: %s\n", p.Name, cmp.Or(human.AbridgedList(p.TableLabels(), listed), "none yet"))

	if p.MessagesPerSecond != nil {
		fmt.Fprintf(text, "  published: %s messages/s\n", human.FormatRate(*p.MessagesPerSecond))
	}
	for _, a := range health.PipelineProgressLines(s, p) {
		line := a.Text
		if a.Left != "" {
			line += ", " + a.Left + " left"
		}
		fmt.Fprintf(text, "  %s\n", line)
	}
}

// maxListedTables is the maximum number of table names in each list of a pipeline's status.
const maxListedTables = 100

// appendDelayTable appends the status table of delay messages. It has a row for
// each topic and delay, with the shortest delay first.
func appendDelayTable(text *strings.Builder, all []api.Delay, now time.Time) {
	var shown []api.Delay
	for _, sum := range api.SummarizeDelayMessagesByDelay(all) {
		shown = append(shown, sum.Worst()...)
	}
	appendTableIfNotEmpty(text, delayTableRows(shown, now))
}

func delayTableRows(delays []api.Delay, now time.Time) [][]string {
	rows := [][]string{{"DELAYED TOPIC", "DELAY", "WAITING, AT MOST", "NEXT DUE", "LATE"}}
	lossy := slices.ContainsFunc(delays, func(d api.Delay) bool { return d.Lost > 0 })
	if lossy {
		rows[0] = append(rows[0], "LOST")
	}

	for _, d := range delays {
		waiting := "not known yet"
		next := human.TimeUntilDue(d.Waiting, d.NextDue, now)
		if d.Waiting >= 0 {
			waiting = human.WithCommas(d.Waiting)
		}
		topic := d.Topic
		if d.Deserted {
			topic += " (no longer used by a table)"
		}

		row := []string{topic, human.Duration(d.DelayMS), waiting, next, human.Seconds(d.LateSeconds)}
		if lossy {
			row = append(row, human.WithCommas(d.Lost))
		}
		rows = append(rows, row)
	}
	return rows
}

func consumerTableRows(s *api.Status) [][]string {
	rows := [][]string{{"CONSUMER", "LAG (MESSAGES)", "LAG (TIME)", "STATE"}}
	worst, more := s.MostLaggingConsumers()
	for i := range worst {
		c := &worst[i]
		rows = append(rows, []string{c.Group, human.WithCommas(c.Lag), health.ConsumerLagTime(c), health.ConsumerState(c)})
	}
	if more > 0 {
		rows = append(rows, []string{fmt.Sprintf("and %d more", more), "", "", "kafkasync status --json lists every consumer"})
	}
	return rows
}

// maxSimilarGaps is how many similar gaps (ranges of missed changes) are listed individually. Gaps
// are similar if they differ only in their table. A recovery records one gap per table, so there
// may be thousands.
const maxSimilarGaps = 20

func gapTableRows(gaps []api.Gap) [][]string {
	rows := [][]string{{"GAP IN", "TABLE", "FROM", "TO", "CAUSE"}}
	similar := map[[4]string]int{}
	for _, g := range gaps {
		similar[gapGroupKey(g)]++
	}

	listed := map[[4]string]int{}
	previousCause := ""
	for _, g := range gaps {
		from, to := cmp.Or(g.From, "the beginning"), cmp.Or(g.To, "not ended")
		cause := wrapText(g.Cause, 72)

		kind := gapGroupKey(g)
		listed[kind]++
		if rest := similar[kind] - maxSimilarGaps; rest > 0 && listed[kind] > maxSimilarGaps {
			if listed[kind] == maxSimilarGaps+1 {
				cause += "\n" + withLabel("to fix", "same as for the tables above; 'kafkasync status --json' lists every gap")
				rows = append(rows, []string{g.Pipeline, fmt.Sprintf("and %d more", rest), from, to, cause})
			}
			continue
		}

		if fix := g.SuggestedRemedy().String(); fix != "" {
			cause += "\n" + withLabel("to fix", fix)
		}
		if cause == previousCause {
			cause = "as above"
		} else {
			previousCause = cause
		}

		rows = append(rows, []string{g.Pipeline, api.TableLabel(g.Table, g.Count), from, to, cause})
	}
	return rows
}

// repairTableRows returns the rows of the status table that lists the last day's repairs. A
// repair is a backfill that makes up for missed changes.
func repairTableRows(repairs []api.Repair) [][]string {
	rows := [][]string{{"REPAIRED IN", "TABLES", "ROWS", "STATE", "ENDED", "CAUSE"}}
	for _, s := range health.SummarizeRepairs(repairs) {
		rows = append(rows, []string{
			s.Pipeline, human.ListUpTo(s.Tables, 3), human.WithCommas(s.Rows), s.State,
			s.Ended.UTC().Format("2006-01-02 15:04 UTC"), wrapText(s.Cause, 72),
		})
	}
	return rows
}

func noticeTableRows(notices []api.Notice) [][]string {
	rows := [][]string{{"NOTICE IN", "TABLE", "SINCE", "CAUSE"}}
	for _, n := range notices {
		cause := wrapText(n.Cause+", and consumers may still hold the rows", 72) + "\n" + withLabel("to fix", n.Fix)
		rows = append(rows, []string{n.Pipeline, api.TableLabel(n.Table, n.Count), n.Since.UTC().Format("2006-01-02 15:04 UTC"), cause})
	}
	return rows
}

// gapGroupKey returns a key that is equal for gaps that were recorded together.
func gapGroupKey(g api.Gap) [4]string {
	return [4]string{g.Pipeline, g.From, g.To, g.Cause}
}

package demo

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"time"

	"golang.org/x/term"

	"github.com/kafkasync/kafkasync/internal/lib/human"
)

// screen prints the demo's output. After a write error, it keeps the error and prints nothing more.
// It uses colours only on a terminal, and only if NO_COLOR is not set.
type screen struct {
	out    io.Writer
	colour bool
	err    error
	last   time.Time // when the last line was printed
}

func newScreen(out io.Writer) *screen {
	return &screen{out: out, colour: isTerminal(out) && os.Getenv("NO_COLOR") == "" && os.Getenv("TERM") != "dumb"}
}

func isTerminal(out io.Writer) bool {
	file, ok := out.(*os.File)
	return ok && term.IsTerminal(int(file.Fd()))
}

func (s *screen) printLine(format string, args ...any) {
	if s.err == nil {
		_, s.err = fmt.Fprintf(s.out, format+"\n", args...)
	}
	s.last = time.Now()
}

// quietPeriod is how long a wait lasts before the demo says what it is waiting for.
const quietPeriod = 10 * time.Second

// printWaiting prints what the demo is waiting for, unless something was printed within the last
// quietPeriod. Polling loops call it on every iteration.
func (s *screen) printWaiting(format string, args ...any) {
	if time.Since(s.last) >= quietPeriod {
		s.printRemark("  waiting for "+format, args...)
	}
}

// printTitle prints the title of a scene.
func (s *screen) printTitle(text string) { s.printLine("\n%s", s.bold(text)) }

// printRemark prints a dimmed line.
func (s *screen) printRemark(format string, args ...any) {
	s.printLine("%s", s.dim(fmt.Sprintf(format, args...)))
}

// formatCommandLine returns a command with its prompt, as a terminal shows it.
func (s *screen) formatCommandLine(prompt, command string) string {
	return s.dim(prompt) + " " + s.bold(command)
}

func (s *screen) bold(text string) string  { return s.style("1", text) }
func (s *screen) dim(text string) string   { return s.style("2", text) }
func (s *screen) red(text string) string   { return s.style("31", text) }
func (s *screen) green(text string) string { return s.style("32", text) }

func (s *screen) style(code, text string) string {
	if !s.colour || text == "" {
		return text
	}
	return "\x1b[" + code + "m" + text + "\x1b[0m"
}

// formatDuration returns a duration for display. Commit times have a precision of a millisecond,
// so shorter durations are shown as 1 ms.
func formatDuration(d time.Duration) string {
	if d < time.Second {
		return fmt.Sprintf("%d ms", max(1, d.Milliseconds()))
	}
	return fmt.Sprintf("%.1f s", d.Seconds())
}

// printSummary prints the demo's results, and returns an error if a row is missing or wrong.
func (d *demo) printSummary() error {
	total := d.received.tallyDeliveries(d.changes...)
	d.screen.printTitle("Summary")
	plain := func(text string) string { return text }
	verdict := d.screen.green
	if total.checkMessagesMatchChanges() != nil {
		verdict = d.screen.red
	}
	d.printSummaryRow("rows changed", human.WithCommas(total.rows), plain, "as reported by "+d.stack.kind.name)
	d.printSummaryRow("instant", human.WithCommas(total.messages), plain, "messages sent right after the commit, counted by a Kafka consumer")
	delayMessages, behind := d.received.delayCounts()
	d.printSummaryRow("delayed", human.WithCommas(delayMessages), plain, "delay messages, sent "+delay.String()+" later; changes to the same row may share one")
	if behind > 0 {
		d.printSummaryRow("not delayed", human.WithCommas(behind), verdict, "rows whose delay message did not arrive")
	}
	d.printSummaryRow("repeated", human.WithCommas(total.repeated), plain, "duplicates sent after the failover; a repeated id is harmless")
	if total.unexpected > 0 {
		d.printSummaryRow("unexpected", human.WithCommas(total.unexpected), verdict, "messages for rows that were not changed")
	}
	d.printSummaryRow("lost", human.WithCommas(total.lost), verdict, "rows for which no message arrived")
	if d.stored.rows > 0 {
		style := d.screen.green
		if d.stored.checkStoreMatchesTables() != nil {
			style = d.screen.red
		}
		d.printSummaryRow("store", human.WithCommas(d.stored.rows-d.stored.wrong), style,
			fmt.Sprintf("documents in %s match the three-table join, which has %s rows", d.stack.target.info().name, human.WithCommas(d.stored.rows)))
	}
	if d.failover > 0 {
		d.printSummaryRow("failover time", formatDuration(d.failover), plain, "from kill -9 of the leader until the new leader's first message")
	}
	if d.bulk != nil {
		last := d.received.timeToReceiveAllRows(d.bulk)
		meaning := fmt.Sprintf("from the bulk update's commit until all %s rows had arrived", human.WithCommas(len(d.bulk.rows)))
		if last > d.failover { // otherwise the whole update was published before the kill
			meaning += ", including the failover"
		}
		d.printSummaryRow("bulk update", formatDuration(last), plain, meaning)
	}
	if figure, meaning := readCPUUsage(os.DirFS("/proc"), os.Getpid()).describeBackgroundLoad(d.began); figure != "" {
		d.printSummaryRow("other load", figure, plain, meaning)
	}
	d.screen.printLine("  %-13s%s   %s", "status page", statusPageURL(d.stack.nodes.All[0]), d.screen.dim("shows the whole cluster while the demo runs"))
	if d.screen.err != nil {
		return d.screen.err
	}
	return cmp.Or(total.checkMessagesMatchChanges(), d.stored.checkStoreMatchesTables())
}

// printSummaryRow prints one row of the final summary: a name, a number and an explanation.
func (d *demo) printSummaryRow(name, figure string, style func(string) string, meaning string) {
	d.screen.printLine("  %-13s%s   %s", name, style(fmt.Sprintf("%9s", figure)), d.screen.dim(meaning))
}

// checkMessagesMatchChanges returns an error if a changed row got no message, or if a message
// arrived for an unchanged row.
func (a deliveryTally) checkMessagesMatchChanges() error {
	switch {
	case a.lost > 0:
		return fmt.Errorf("%s of %s changed rows did not arrive", human.WithCommas(a.lost), human.WithCommas(a.rows))
	case a.unexpected > 0:
		return fmt.Errorf("%s messages arrived for rows that were not changed", human.WithCommas(a.unexpected))
	default:
		return nil
	}
}

package demo

import (
	"cmp"
	"fmt"

	"github.com/kafkasync/kafkasync/internal/lib/human"
)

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
	d.printSummaryRow("delayed", human.WithCommas(delayMessages), plain,
		"delay messages, sent "+delay.String()+" later; changes to the same row may share one")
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
		meaning := fmt.Sprintf("documents in %s match the three-table join, which has %s rows",
			d.stack.target.info().name, human.WithCommas(d.stored.rows))
		d.printSummaryRow("store", human.WithCommas(d.stored.rows-d.stored.wrong), style, meaning)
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

	if figure, meaning := readCPUUsage().describeBackgroundLoad(d.began); figure != "" {
		d.printSummaryRow("other load", figure, plain, meaning)
	}
	d.screen.printLine("  %-13s%s   %s", "status page", statusPageURL(d.stack.nodes.All[0]),
		d.screen.dim("shows the whole cluster while the demo runs"))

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
func (t deliveryTally) checkMessagesMatchChanges() error {
	switch {
	case t.lost > 0:
		return fmt.Errorf("%s of %s changed rows did not arrive", human.WithCommas(t.lost), human.WithCommas(t.rows))
	case t.unexpected > 0:
		return fmt.Errorf("%s messages arrived for rows that were not changed", human.WithCommas(t.unexpected))
	default:
		return nil
	}
}

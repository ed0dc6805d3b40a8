package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// partLarge names the benchmark of what each event costs a large store with the default settings.
const partLarge = "large"

// minLargeProducts has all prices, of which the case "damage" deletes the highest.
const minLargeProducts = 1000

// The cases of the part "large", in their order. The rename comes last, because its delay messages
// would disturb a later case.
const (
	caseQuery   = "query"
	caseScript  = "script"
	caseLoad    = "load"
	caseVerify  = "verify"
	caseColumn  = "column"
	caseDamage  = "damage"
	caseKill    = "kill"
	caseReindex = "reindex"
	caseRename  = "rename"
)

// largeCase is a row of the report.
type largeCase struct {
	name, label string
	// prepare causes the event, and is not measured. It may be nil.
	prepare func(*largeRig, context.Context) error
	run     func(*largeRig, context.Context) error
	// base is the case whose time this one's is divided by, or "".
	base string
}

func largeCases() []largeCase {
	return []largeCase{
		{name: caseQuery, label: "the query alone", run: (*largeRig).runQuery},
		{name: caseScript, label: "a plain script", run: (*largeRig).runScript},
		{name: caseLoad, label: "the initial load", run: (*largeRig).load, base: caseScript},
		{name: caseVerify, label: "`store verify`", run: (*largeRig).verify, base: caseLoad},
		{name: caseColumn, label: "`ADD COLUMN`, unread, and a strict wait", run: (*largeRig).addColumn, base: caseLoad},
		{name: caseDamage, label: "a fifth of the documents is deleted", prepare: (*largeRig).deleteFifth, run: (*largeRig).awaitAllDocuments, base: caseLoad},
		{name: caseKill, label: "a pass, `kill -9` and a strict wait", run: (*largeRig).interruptPass, base: caseLoad},
		{name: caseReindex, label: "`store rebuild`", run: (*largeRig).reindex, base: caseLoad},
		{name: caseRename, label: "a category with a third of the products is renamed", run: (*largeRig).renameCategory, base: caseLoad},
	}
}

func (o options) validateLarge() error {
	if o.large != 0 && o.large < minLargeProducts {
		return fmt.Errorf("-large is %d: want 0, or at least %d", o.large, minLargeProducts)
	}

	names := slicesx.Map(largeCases(), func(c largeCase) string { return c.name })
	if o.largeCases != "" && len(slicesx.Without(strings.Split(o.largeCases, ","), names...)) > 0 {
		return fmt.Errorf("-large-cases is %s: want of %s", o.largeCases, strings.Join(names, ", "))
	}
	return nil
}

// largeCost is what one case has cost.
type largeCost struct {
	took                      time.Duration
	database, engine, program time.Duration // CPU time
	rowsRead                  int64         // of products
	edit                      time.Duration // the median latency of an edit meanwhile; 0 without edits
	peak                      int64         // the memory of the node and the store process so far
}

// measureLargeStore runs the selected cases on a new database, once. Every other case needs the load.
func measureLargeStore(ctx context.Context, b *bench, engine *devstack.OpenSearch) (_ string, err error) {
	b.progressf("%s: filling the tables with %d products", partLarge, b.o.large)
	r, err := newLargeRig(ctx, b, engine)
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, r.close(ctx)) }()

	costs := map[string]largeCost{}
	for _, c := range largeCases() {
		if c.name != caseLoad && !isListed(b.o.largeCases, c.name) {
			continue
		}

		if err := b.awaitIdle(ctx); err != nil {
			return "", err
		}
		if costs[c.name], err = r.measure(ctx, c); err != nil {
			return "", fmt.Errorf("the case %s: %w", c.name, err)
		}
		b.progressf("%s: %s", partLarge, formatLargeRow(c, costs, r.products))
	}
	return formatLargeReport(costs, r.products), nil
}

func formatLargeReport(costs map[string]largeCost, products int) string {
	var text strings.Builder
	fmt.Fprintf(&text, "\nA store of %d products in OpenSearch, with the default settings. In brackets, the load's time is divided by the script's, "+
		"any other time by the load's, and the database's CPU time by that of the query alone.\n\n", products)
	text.WriteString("| | seconds | database CPU s | engine CPU s | kafkasync CPU s | products read | an edit meanwhile, p50 s | peak memory MB |\n")
	text.WriteString("|---|---|---|---|---|---|---|---|\n")

	for _, c := range largeCases() {
		if _, measured := costs[c.name]; measured {
			text.WriteString(formatLargeRow(c, costs, products) + "\n")
		}
	}
	return text.String()
}

func formatLargeRow(c largeCase, costs map[string]largeCost, products int) string {
	withRatio := func(d, base time.Duration) string {
		if base == 0 {
			return fmt.Sprintf("%.1f", d.Seconds())
		}
		return fmt.Sprintf("%.1f (%.2f)", d.Seconds(), d.Seconds()/base.Seconds())
	}
	unlessZero := func(format string, v float64) string {
		if v == 0 {
			return ""
		}
		return fmt.Sprintf(format, v)
	}

	cost := costs[c.name]
	cells := []string{
		c.label,
		withRatio(cost.took, costs[c.base].took),
		withRatio(cost.database, costs[caseQuery].database),
		fmt.Sprintf("%.1f", cost.engine.Seconds()),
		unlessZero("%.1f", cost.program.Seconds()),
		fmt.Sprintf("%.0f%%", 100*float64(cost.rowsRead)/float64(products)),
		unlessZero("%.2f", cost.edit.Seconds()),
		unlessZero("%.0f", megabytes(cost.peak)),
	}
	return "| " + strings.Join(cells, " | ") + " |"
}

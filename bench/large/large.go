// Package large measures what each event costs a large store with the default settings.
package large

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/bench/report"
	"github.com/kafkasync/kafkasync/bench/rig"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// minProducts has all prices, of which the case "damage" deletes the highest.
const minProducts = 1000

// The cases that others are compared with.
const (
	caseQuery  = "query"
	caseScript = "script"
	caseLoad   = "load"
)

// event is a case, and a row of the report.
type event struct {
	name, label string
	// prepare causes the event, and is not measured. It may be nil.
	prepare func(*store, context.Context) error
	run     func(*store, context.Context) error
	// base is the case whose time this one's is divided by, or "".
	base string
}

// events returns the cases in their order. The rename comes last, because its delay messages would
// disturb a later case.
func events() []event {
	return []event{
		{name: caseQuery, label: "the query alone", run: (*store).runQuery},
		{name: caseScript, label: "a plain script", run: (*store).runScript},
		{name: caseLoad, label: "the initial load", run: (*store).load, base: caseScript},
		{name: "verify", label: "`store verify`", run: (*store).verify, base: caseLoad},
		{name: "column", label: "`ADD COLUMN`, unread, and a strict wait", run: (*store).addColumn, base: caseLoad},
		{
			name:    "damage",
			label:   "a fifth of the documents is deleted",
			prepare: (*store).deleteFifth,
			run:     (*store).awaitAllDocuments,
			base:    caseLoad,
		},
		{name: "kill", label: "a pass, `kill -9` and a strict wait", run: (*store).interruptPass, base: caseLoad},
		{name: "reindex", label: "`store rebuild`", run: (*store).reindex, base: caseLoad},
		{name: "rename", label: "a category with a third of the products is renamed", run: (*store).renameCategory, base: caseLoad},
	}
}

// Events is the benchmark.
type Events struct {
	Products int
	cases    string // comma-separated; "" for all
}

// AddFlags declares the flags.
func (ev *Events) AddFlags(flags *flag.FlagSet) {
	flags.IntVar(&ev.Products, "large", 1_000_000, "`documents` of the store in the parts large and load; 0: leave them out")
	flags.StringVar(&ev.cases, "large-cases", "", "measure these `cases` of the part large alone, with commas between")
}

// Validate checks the flags.
func (ev *Events) Validate() error {
	if ev.Products != 0 && ev.Products < minProducts {
		return fmt.Errorf("-large is %d: want 0, or at least %d", ev.Products, minProducts)
	}
	return rig.CheckNames("-large-cases", ev.cases, slicesx.Map(events(), func(e event) string { return e.name }))
}

// Measure runs the selected cases on a new database, once. Every other case needs the load.
func (ev *Events) Measure(ctx context.Context, r *rig.Rig) (_ string, err error) {
	r.Progressf("large: filling the tables with %d products", ev.Products)
	s, err := newStore(ctx, r, ev.Products)
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, s.close(ctx)) }()

	var text strings.Builder
	fmt.Fprintf(&text, "\nA store of %d products in OpenSearch, with the default settings. "+
		"In brackets, the load's time is divided by the script's, "+
		"any other time by the load's, and the database's CPU time by that of the query alone.\n\n", ev.Products)
	text.WriteString(report.Header("", "seconds", "database CPU s", "engine CPU s", "kafkasync CPU s", "products read",
		"an edit meanwhile, p50 s", "peak memory MB"))

	costs := map[string]cost{}
	for _, e := range events() {
		if e.name != caseLoad && !rig.IsListed(ev.cases, e.name) {
			continue
		}

		if err := r.AwaitIdle(ctx); err != nil {
			return "", err
		}
		if costs[e.name], err = s.measure(ctx, e); err != nil {
			return "", fmt.Errorf("the case %s: %w", e.name, err)
		}

		row := e.formatRow(costs, ev.Products)
		r.Progressf("large: %s", row)
		text.WriteString(row + "\n")
	}
	return text.String(), nil
}

// cost is what one case has cost.
type cost struct {
	took                              time.Duration
	database, engine, broker, program time.Duration // CPU time
	rowsRead                          int64         // of products
	edit                              time.Duration // the median latency of an edit meanwhile; 0 without edits
	peak                              int64         // the memory of the node and the store process so far
}

// formatRow compares the case with earlier ones, if those were measured.
func (e event) formatRow(costs map[string]cost, products int) string {
	withRatio := func(d, base time.Duration) string {
		if base == 0 {
			return fmt.Sprintf("%.1f", d.Seconds())
		}
		return fmt.Sprintf("%.1f (%.2f)", d.Seconds(), d.Seconds()/base.Seconds())
	}

	c := costs[e.name]
	cells := []string{
		e.label,
		withRatio(c.took, costs[e.base].took),
		withRatio(c.database, costs[caseQuery].database),
		fmt.Sprintf("%.1f", c.engine.Seconds()),
		report.UnlessZero("%.1f", c.program.Seconds()),
		fmt.Sprintf("%.0f%%", 100*float64(c.rowsRead)/float64(products)),
		report.UnlessZero("%.2f", c.edit.Seconds()),
		report.UnlessZero("%.0f", report.Megabytes(c.peak)),
	}
	return "| " + strings.Join(cells, " | ") + " |"
}

// Package busy measures a store beside an application that never stops writing (Cases), what a
// reindex costs the database (Reindex), and what a replica saves the primary (ReplicaLoads).
package busy

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/bench/report"
	"github.com/kafkasync/kafkasync/bench/rig"
	"github.com/kafkasync/kafkasync/bench/shop"
)

// Options holds the flags of these parts. AddFlags documents them.
type Options struct {
	Lasts  time.Duration
	cases  []string
	factor float64

	stores       int
	table, kafka bool
}

// AddFlags declares the flags.
func (o *Options) AddFlags(flags *flag.FlagSet) {
	flags.DurationVar(&o.Lasts, "busy-for", 2*time.Minute, "how `long` each case runs; 0: leave this part out")
	rig.ListFlag(flags, &o.cases, "busy", caseNames,
		"the `cases` of the part busy; "+soakCase+" runs the first seven together, and fails unless lag and resources level off",
		parseCase, "of "+caseNames+", or "+soakCase)
	flags.Float64Var(&o.factor, "busy-factor", 1, "multiply the application's rate by this `number`")

	flags.IntVar(&o.stores, "busy-stores", 1, "the `number` of stores with the same query")
	flags.BoolVar(&o.table, "busy-table", false, "write to a Postgres table instead of OpenSearch")
	flags.BoolVar(&o.kafka, "busy-kafka", false, "use Kafka instead of the embedded broker")
}

func parseCase(name string) (string, bool) {
	_, ok := applications(rig.MinProducts)[name]
	return name, ok
}

// Validate checks the flags.
func (o *Options) Validate() error {
	if o.factor <= 0 || o.stores < 1 || o.Lasts < 0 {
		return errors.New("-busy-factor, -busy-stores and -busy-for must be positive")
	}
	return nil
}

// Cases is the part that runs each application once.
type Cases struct{ *Options }

// Measure returns a table, and below it the cases that have a single figure.
func (c Cases) Measure(ctx context.Context, r *rig.Rig) (string, error) {
	var table, singles strings.Builder
	fmt.Fprintf(&table, "\nA store of %d products beside a busy application, for %s each.\n\n", r.Products, c.Lasts)
	table.WriteString(report.Header("case", "initial load, s", "transactions/s", "documents written", "database CPU, % of a core",
		"stalest document, s", "an edit, p50 ms", "p99 ms", "through a small seller, p50 ms", "worst ms",
		"current after, s", "then a seller of 10% renamed, s", "then half of all rows updated, s"))

	runs := 0
	for _, name := range c.cases {
		for _, side := range []struct{ binary, suffix string }{{r.Binary, ""}, {r.Before, ", before"}} {
			if side.binary == "" {
				continue
			}

			runs++
			t := &trial{
				Shop:        shop.New(r, fmt.Sprintf("busy%03d", runs)),
				application: applications(r.Products)[name],
				options:     c.Options,
				binary:      side.binary,
				soak:        name == soakCase,
			}

			label := "`" + name + "`" + side.suffix
			text, err := t.run(ctx)
			if err != nil {
				return "", fmt.Errorf("the case %s: %w", label, err)
			}

			r.Progressf("%s: %s", label, text)
			if t.single != nil {
				fmt.Fprintf(&singles, "\n- %s: %s\n", label, text)
			} else {
				fmt.Fprintf(&table, "| %s | %s |\n", label, text)
			}
		}
	}
	return table.String() + singles.String(), nil
}

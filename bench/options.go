package main

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/kafkasync/kafkasync/bench/attach"
	"github.com/kafkasync/kafkasync/bench/busy"
	"github.com/kafkasync/kafkasync/bench/cascades"
	"github.com/kafkasync/kafkasync/bench/cluster"
	"github.com/kafkasync/kafkasync/bench/gap"
	"github.com/kafkasync/kafkasync/bench/large"
	"github.com/kafkasync/kafkasync/bench/program"
	"github.com/kafkasync/kafkasync/bench/rig"
	"github.com/kafkasync/kafkasync/bench/stores"
	"github.com/kafkasync/kafkasync/bench/stream"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// options holds the flags. The package that uses a flag declares it.
type options struct {
	rig.Options

	only    string // comma-separated names of parts; "" for all
	out     string
	command string // the command line, for the report

	rounds    stream.Rounds
	sustained stream.Sustained
	cluster   cluster.Options
	gap       gap.Repair
	attach    attach.Partition
	stores    stores.Options
	large     large.Events
	cascades  cascades.Cases
	busy      busy.Options
}

func parseFlags(args []string, out io.Writer) (*options, error) {
	o := &options{command: "go run ./bench"}
	for _, a := range args {
		if a == "" || strings.ContainsAny(a, " \t") {
			a = strconv.Quote(a)
		}
		o.command += " " + a
	}

	flags := flag.NewFlagSet("bench", flag.ContinueOnError)
	flags.SetOutput(out)
	flags.StringVar(&o.only, "only", "", "measure these `parts` alone, with commas between: "+strings.Join(partNames(o.parts()), ", "))
	flags.StringVar(&o.out, "out", "bench/out/result.md", "write the result into this `file` as well; \"\": nowhere")

	o.AddFlags(flags)
	o.rounds.AddFlags(flags)
	o.sustained.AddFlags(flags)
	o.cluster.AddFlags(flags)
	o.gap.AddFlags(flags)
	o.attach.AddFlags(flags)
	o.stores.AddFlags(flags)
	o.large.AddFlags(flags)
	o.cascades.AddFlags(flags)
	o.busy.AddFlags(flags)

	if err := flags.Parse(args); err != nil {
		return nil, err
	}
	o.Parts = partNames(o.selectedParts())

	err := errors.Join(o.Validate(), o.validateParts(), o.sustained.Validate(&o.Options),
		o.rounds.Validate(&o.Options), o.cluster.Validate(), o.large.Validate(), o.busy.Validate(), o.cascades.Validate(), o.attach.Validate())
	if o.Runs(partGap) {
		err = errors.Join(err, o.gap.Validate(&o.Options))
	}
	return o, err
}

// validateParts checks -only and -peer against the table of parts.
func (o *options) validateParts() error {
	if rig.CheckNames("-only", o.only, o.Parts) != nil {
		return fmt.Errorf("-only is %s: want of %s, and a source and sizes that leave none of them out",
			o.only, strings.Join(partNames(o.parts()), ", "))
	}

	for _, p := range o.selectedParts() {
		if p.when == ifAlone && o.only != p.name {
			return fmt.Errorf("-only is %s: want the part %s alone", o.only, p.name)
		}
	}

	withPeer := partNames(slicesx.Filter(o.parts(), func(p part) bool { return p.peer == o.Peer }))
	switch {
	case o.Peer == "":
	case len(withPeer) == 0:
		return fmt.Errorf("-peer is %q: want %s or %s", o.Peer, program.Debezium, program.PGSync)
	case !slices.ContainsFunc(withPeer, o.Runs):
		return fmt.Errorf("-peer is measured in the parts %s: want one of them in -only, and a source and sizes that leave it in",
			strings.Join(withPeer, ", "))
	}
	return nil
}

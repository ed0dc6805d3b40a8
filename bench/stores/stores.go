// Package stores measures stores whose source is quiet but for the measured changes: one store
// beside its baselines (Indexers, Table), many stores on one node (Many, Restarts), and one store
// over many tenants (Tenants).
package stores

import (
	"flag"
	"strconv"
	"strings"

	"github.com/kafkasync/kafkasync/bench/program"
	"github.com/kafkasync/kafkasync/bench/rig"
)

// Options holds the flags of these parts. AddFlags documents them.
type Options struct {
	shares string // comma-separated

	manySizes, restartSizes []size
	brokers                 []string

	tenants []int

	tenantsDiffer bool
}

// AddFlags declares the flags.
func (o *Options) AddFlags(flags *flag.FlagSet) {
	flags.StringVar(&o.shares, "shares", "100%,1%", "the `values` of background_share in the part background, which runs only alone")

	const wantSize = "STORESxROWS, such as 40x2000"
	rig.ListFlag(flags, &o.manySizes, "many", "40x2000,200x20", "the `sizes` of the part many, as STORESxROWS with commas between",
		parseSize, wantSize)
	rig.ListFlag(flags, &o.restartSizes, "restarts", "40x2000", "the `sizes` of the part restarts, like -many", parseSize, wantSize)
	rig.ListFlag(flags, &o.brokers, "brokers", "kafka,embedded", "the `brokers` of the parts many and restarts",
		parseBroker, "kafka or embedded")

	rig.ListFlag(flags, &o.tenants, "tenants", "200,2000", "the `numbers` of tenants in the part tenants", parseCount, "a number of tenants")
	flags.BoolVar(&o.tenantsDiffer, "tenants-differ", false, "give the tenants five different structures")
}

// size is a number of stores, and the number of rows of each.
type size struct{ stores, rows int }

func parseSize(text string) (size, bool) {
	left, right, _ := strings.Cut(text, "x")
	stores, hasStores := parseCount(left)
	rows, hasRows := parseCount(right)
	return size{stores, rows}, hasStores && hasRows
}

func parseCount(text string) (int, bool) {
	n, err := strconv.Atoi(text)
	return n, err == nil && n > 0
}

func parseBroker(text string) (string, bool) {
	return text, text == "kafka" || text == program.Embedded
}

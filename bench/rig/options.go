package rig

import (
	"errors"
	"flag"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/bench/database"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// EarlierLabel names the program of -before in the report.
const EarlierLabel = "the earlier kafkasync"

// MinProducts is the lowest product count at which every category has a product and the latency
// measurement has enough samples.
const MinProducts = 200

// Options holds the flags that several benchmarks use. AddFlags documents them.
type Options struct {
	Parts []string // the names of the parts that run

	Binary, Before, Peer string
	Source, Format       string
	TLS                  bool

	Rounds         int
	Rest           time.Duration
	Rows, Products int
	Rate           int
	Latency        time.Duration
}

// AddFlags declares the flags.
func (o *Options) AddFlags(flags *flag.FlagSet) {
	flags.StringVar(&o.Binary, "binary", "", "measure this kafkasync `program` instead of one built now")
	flags.StringVar(&o.Before, "before", "",
		"measure this earlier kafkasync `program` too, in the parts commit, latency, sustained, track, stores, indexers and busy")
	flags.StringVar(&o.Peer, "peer", "",
		"measure another `program` too: debezium in the parts commit, latency, sustained and cluster, pgsync in stores and indexers")

	flags.StringVar(&o.Source, "source", "postgres", "the `database` whose log is read: postgres, mysql or mariadb")
	flags.StringVar(&o.Format, "format", "json", "the `format` of the values, in all parts but stores: json, avro, protobuf or json_schema")
	flags.BoolVar(&o.TLS, "tls", false, "use TLS to the database in all parts, not only in cluster")

	flags.IntVar(&o.Rounds, "rounds", 3, "how `often` all is measured; the median counts")
	flags.DurationVar(&o.Rest, "rest", 30*time.Second,
		"how `long` to wait at most, before each measurement, for a machine that does nothing else; 0: not at all")

	flags.IntVar(&o.Rows, "rows", 1_000_000, "`rows` of the table, all changed by the bulk UPDATE, and messages of a topic")
	flags.IntVar(&o.Products, "products", 200_000,
		"`documents` of the store, which is measured on Postgres; 0: leave out all parts with stores")
	flags.IntVar(&o.Rate, "rate", 1000, "transactions a second while the latency is measured")
	flags.DurationVar(&o.Latency, "latency", 20*time.Second, "how long the latency is measured in each round; 0: leave this part out")
}

// Validate checks the flags.
func (o *Options) Validate() error {
	switch {
	case o.Rows < 1 || o.Rounds < 1 || o.Rate < 1 || o.Latency < 0 || o.Rest < 0:
		return errors.New("sizes must be positive")
	case database.Kinds()[o.Source].Start == nil:
		return fmt.Errorf("-source is %q: want postgres, mysql or mariadb", o.Source)
	case !slices.Contains([]string{"json", "avro", "protobuf", "json_schema"}, o.Format):
		return fmt.Errorf("-format is %q: want json, avro, protobuf or json_schema", o.Format)
	case o.Products != 0 && o.Products < MinProducts:
		return fmt.Errorf("-products is %d: want 0, or at least %d", o.Products, MinProducts)
	}
	return nil
}

// Runs reports whether a part runs.
func (o *Options) Runs(part string) bool { return slices.Contains(o.Parts, part) }

// LatencyUpdates returns how many rows are changed while a latency is measured.
func (o *Options) LatencyUpdates() int { return int(float64(o.Rate) * o.Latency.Seconds()) }

// ListFlag declares a flag whose value is a comma-separated list. Its default must be valid.
func ListFlag[T any](flags *flag.FlagSet, list *[]T, name, value, usage string, parse func(string) (item T, ok bool), want string) {
	set := func(value string) error {
		*list = nil
		for text := range strings.SplitSeq(value, ",") {
			item, ok := parse(text)
			if !ok {
				return fmt.Errorf("got %q: want %s", text, want)
			}
			*list = append(*list, item)
		}
		return nil
	}

	_ = set(value)
	flags.Func(name, usage+" (default "+value+")", set)
}

// IsListed reports whether a flag's comma-separated list has the name. An empty list has all.
func IsListed(list, name string) bool {
	return list == "" || slices.Contains(strings.Split(list, ","), name)
}

// CheckNames returns an error if a flag's comma-separated list has an unknown name.
func CheckNames(flagName, list string, known []string) error {
	if list != "" && !slicesx.ContainsAll(known, strings.Split(list, ",")) {
		return fmt.Errorf("%s is %s: want of %s", flagName, list, strings.Join(known, ", "))
	}
	return nil
}

package cluster

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/typo"
	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/source"
)

// Tables maps pipeline names to table names.
type Tables map[string][]string

// CapturedTables returns the captured tables in the Raft state, including those whose capture is
// interrupted.
func CapturedTables(pipelines []raftstate.Pipeline) Tables {
	covered := Tables{}
	for _, p := range pipelines {
		for _, c := range p.Covered {
			covered[p.Name] = append(covered[p.Name], c.Table)
		}
	}
	return covered
}

// Without returns the tables that are in t but not in other.
func (t Tables) Without(other Tables) Tables {
	rest := Tables{}
	for pipeline, tables := range t {
		// Use a set, because there may be thousands of tables.
		has := slicesx.Set(other[pipeline])

		for _, table := range tables {
			if !has[table] {
				rest[pipeline] = append(rest[pipeline], table)
			}
		}
	}
	return rest
}

// maxListedTables is how many tables a message lists by name. The rest are only counted.
const maxListedTables = 5

// String formats the tables for use in a sentence.
func (t Tables) String() string {
	var all []string
	for _, pipeline := range slices.Sorted(maps.Keys(t)) {
		for _, table := range t[pipeline] {
			all = append(all, fmt.Sprintf("%s of pipeline %s", table, pipeline))
		}
	}
	return human.ListUpTo(all, maxListedTables)
}

// TableNames returns the names of the captured tables, without those whose capture is interrupted.
func TableNames(covered []source.Coverage) []string {
	var names []string
	for _, c := range covered {
		if c.Until == "" {
			names = append(names, c.Table)
		}
	}
	return names
}

// UncapturedTableFault adds the cause and the fix to what, which says that a pipeline does not
// publish a table. It suspects the table's name only if the source's problems do not mention it.
func UncapturedTableFault(what, table string, covered []source.Coverage, problems map[string]error) *kafkasync.Fault {
	fault := &kafkasync.Fault{Class: kafkasync.Wait, What: what}
	switch names := TableNames(covered); {
	case problems[table] != nil:
		doing, cause := kafkasync.FaultOf(problems[table])
		fault.What += ": " + doing + cause.Summary()
		fault.WithFix(cmp.Or(cause.FixSteps(), "wait until the table is captured"))
	case len(names) == 0:
		fault.Fix = "wait until the pipeline has started: 'kafkasync status' shows its tables"
	default:
		fault.Fix = typo.DidYouMean(table, names, "the pipeline's tables are "+FormatTableNames(names))
	}
	return fault
}

// FormatTableNames joins table names for use in a sentence. It names the first maxListedTables and
// summarizes the rest, as in "and 3 more tables".
func FormatTableNames(names []string) string {
	names = slicesx.Map(names, quote.Name)
	if more := len(names) - maxListedTables; more > 0 {
		names = append(names[:maxListedTables], fmt.Sprintf("%d more tables", more))
	}
	return human.List(names)
}

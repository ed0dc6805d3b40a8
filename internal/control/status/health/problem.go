package health

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/internal/lib/timex"
)

// Problem describes a fault for an operator.
type Problem struct {
	Grave   bool               // the problem keeps changes from being published
	Urgent  bool               // the problem leaves a store frozen or incomplete
	What    string             // one short sentence, without a full stop
	Detail  string             // details, such as a driver's error message; "" if none
	Also    []string           // other components with the same cause, such as "store search"
	Tables  []string           // the tables with this cause, if there are several
	Risk    string             // which data may be lost; "" if none
	Fix     string             // what to do; "" if unknown
	Steps   step.List          // see kafkasync.Fault.Steps
	Buttons []StatusPageButton // the commands of Fix that the status page can send

	// IDs identify the problem from one status to the next, whatever its wording: one for each
	// affected component. Since is when the first of them began; zero if unknown. See AddSince.
	IDs   []string
	Since time.Time
	// Listed is the ID under which api.Status.Problems lists the problem, if that is not in IDs.
	// All conditions that stop a store share one.
	Listed string

	Consumer string // the consumer group that has the problem; "" if none

	AfterStore string // the rest of What, if that begins with a store
	Redacted   bool   // row data was removed from Detail

	who   string // the affected component, as listed in Also
	cause string // What, without the component; "" if no other component can share the cause

	ofPipeline bool         // a store's pipeline has the cause
	blocked    []*api.Store // the stores that wait because of the problem
	otherRisk  string       // Risk, without what it says about the documents of those stores
}

// Affects reports whether the problem concerns the named store, alone or among others.
func (p *Problem) Affects(store string) bool {
	concerns := func(id string) bool {
		_, name := SubjectOf(id)
		return name == store
	}
	return slices.Contains(p.Also, "store "+store) || slices.ContainsFunc(p.IDs, concerns)
}

// moveToFront returns the problems for which first returns true, followed by the others.
func moveToFront(all []Problem, first func(Problem) bool) []Problem {
	front := slicesx.Filter(all, first)
	return append(front, slices.DeleteFunc(all, first)...)
}

// mergeByCause merges problems with the same cause into the first of them. For example, a Kafka
// outage is reported once, although it affects every pipeline, store and delayer.
func mergeByCause(all []Problem) (joined []Problem) {
	for _, p := range all {
		at := slices.IndexFunc(joined, func(first Problem) bool { return p.cause != "" && first.cause == p.cause })
		if at < 0 {
			joined = append(joined, p)
			continue
		}

		first := &joined[at]
		first.IDs = slices.Concat(first.IDs, p.IDs)
		first.Since = timex.EarlierKnown(first.Since, p.Since)
		for _, other := range slices.Concat([]string{p.who}, p.Also) {
			if other != first.who && !slices.Contains(first.Also, other) {
				first.Also = append(first.Also, other)
			}
		}

		first.Detail = cmp.Or(first.Detail, p.Detail)
		first.Buttons = append(first.Buttons, p.Buttons...)
		if appendIfMissing(first.Fix, "\n", p.Fix) != first.Fix {
			first.Fix, first.Steps = step.Join("\n", first.Steps.For(first.Fix), p.Steps.For(p.Fix)).Fields()
		}
		first.mergeRisk(&p)
	}
	return joined
}

// appendIfMissing appends an item to a list, which is a string of items joined by the separator. It
// returns the list unchanged if the item is empty or already present. The item also counts as
// present if the list starts with the item followed by "; ".
func appendIfMissing(list, separator, item string) string {
	if item == "" || strings.Contains(separator+list+separator, separator+item+separator) || strings.HasPrefix(list, item+"; ") {
		return list
	}
	return strings.TrimPrefix(list+separator, separator) + item
}

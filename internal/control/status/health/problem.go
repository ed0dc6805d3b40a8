package health

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
)

// Problem describes a fault for an operator.
type Problem struct {
	Grave   bool               // the problem keeps changes from being published
	What    string             // one short sentence, without a full stop
	Detail  string             // details, such as a driver's error message; "" if none
	Also    []string           // other components with the same cause, such as "store search"
	Risk    string             // which data may be lost; "" if none
	Fix     string             // what to do; "" if unknown
	Buttons []StatusPageButton // the commands of Fix that the status page can send

	// IDs identify the problem from one status to the next, whatever its wording: one for each
	// affected component. Since is when the first of them began; zero if unknown. See AddSince.
	IDs   []string
	Since time.Time

	who   string // the affected component, as listed in Also
	cause string // What, without the component; "" if no other component can share the cause
}

// problemFromLastError converts a component's last error to a Problem. The Problem's headline is
// headlinePrefix followed by the cause of the error.
func problemFromLastError(t api.LastError, component, headlinePrefix string) Problem {
	fault := t.AsFault()
	cause, failed := firstClause(cmp.Or(fault.Cause, fault.What)), ""
	if fault.Operation != "" && fault.Fix == "" && fault.Risk == "" { // the cause is a library's error
		cause, _, _ = strings.Cut(fault.Operation, ": ")
		failed = " failed"
	}
	before, after, _ := strings.Cut(fault.What, cause)
	detail := strings.Trim(before+strings.TrimLeft(after, ": "), ": ")
	return Problem{What: headlinePrefix + cause + failed, Detail: detail, Risk: fault.Risk, Fix: fault.Fix, who: component, cause: cause + failed}
}

// firstClause shortens a cause for a headline. It cuts at the first colon that is not in
// parentheses or quotes, and does not follow a config key.
func firstClause(text string) (clause string) {
	for piece := range strings.SplitAfterSeq(text, ": ") {
		clause += piece
		words := strings.Fields(clause) // "ERROR" or "dial tcp" is too short for a cause
		if len(words) >= 3 && strings.Count(clause, "(") <= strings.Count(clause, ")") && strings.Count(clause, `"`)%2 == 0 &&
			!slices.Contains([]string{"changed:", "publish:", "stores:", "touches:"}, words[len(words)-1]) {
			break
		}
	}
	return strings.TrimSuffix(clause, ": ")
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
		if p.who != first.who && !slices.Contains(first.Also, p.who) {
			first.Also = append(first.Also, p.who)
		}
		first.Detail, first.Buttons = cmp.Or(first.Detail, p.Detail), append(first.Buttons, p.Buttons...)
		first.Risk, first.Fix = appendIfMissing(first.Risk, "; ", p.Risk), appendIfMissing(first.Fix, "\n", p.Fix)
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

// UncapturedTableProblem returns the problem of a table that is not fully published.
func UncapturedTableProblem(u api.UncapturedTable) Problem {
	return problemFromLastError(api.LastError{Error: u.Why, Fault: u.Fault}, "table "+u.Table, "")
}

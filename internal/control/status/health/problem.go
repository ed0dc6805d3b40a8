package health

import (
	"cmp"
	"slices"
	"strings"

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

	who   string // the affected component, as listed in Also
	cause string // What, without the component; "" if no other component can share the cause
}

// problemFromLastError converts a component's last error to a Problem. The Problem's headline is
// headlinePrefix followed by the cause of the error.
func problemFromLastError(t api.LastError, component, headlinePrefix string) Problem {
	fault := t.AsFault()
	cause, detail := splitCauseAndDetail(fault.What, fault.Fix != "" || fault.Risk != "")
	return Problem{What: headlinePrefix + cause, Detail: detail, Risk: fault.Risk, Fix: fault.Fix, who: component, cause: cause}
}

// splitCauseAndDetail splits an error message into its cause and the details. The message is a
// chain: the node ("node a: "), the operation ("opening the log: "), a Fault's What text, and a
// library's error. The function parses text because earlier releases, stored backfills and store
// processes pass errors on as one string.
//
// explained is true if the message includes a Fault's What text. Otherwise, if the message names an
// operation, the cause is "<operation> failed".
func splitCauseAndDetail(text string, explained bool) (cause, detail string) {
	parts := splitErrorChain(text)
	from := 0
	for from < len(parts)-1 && (isNodeIDErrorPrefix(parts[from]) || explained && startsWithGerund(parts[from])) {
		from++
	}
	to := from + 1
	if to < len(parts) && startsWithGerund(parts[from]) {
		cause = parts[from] + " failed"
		return cause, strings.Join(slices.Delete(parts, from, to), errorSeparator)
	}
	for to < len(parts) && len(strings.Fields(strings.Join(parts[from:to], errorSeparator))) < 3 { // "ERROR" or "dial tcp" is too short for a cause
		to++
	}
	cause = strings.Join(parts[from:to], errorSeparator)
	return cause, strings.Join(slices.Delete(parts, from, to), errorSeparator)
}

// errorSeparator separates the parts of an error message.
const errorSeparator = ": "

// splitErrorChain splits an error message at its colons, except those in parentheses or quotes and
// those that follow a config key.
func splitErrorChain(text string) (parts []string) {
	goesOn := func(part string) bool {
		last := part[strings.LastIndexByte(part, ' ')+1:]
		return strings.Count(part, "(") > strings.Count(part, ")") || strings.Count(part, `"`)%2 == 1 ||
			!startsWithGerund(part) && slices.Contains([]string{"changed", "publish", "stores", "touches"}, last)
	}
	for piece := range strings.SplitSeq(text, errorSeparator) {
		if last := len(parts) - 1; last >= 0 && goesOn(parts[last]) {
			parts[last] += errorSeparator + piece
		} else {
			parts = append(parts, piece)
		}
	}
	return parts
}

func isNodeIDErrorPrefix(part string) bool {
	return strings.HasPrefix(part, "node ") && strings.Count(part, " ") == 1
}

// startsWithGerund reports whether a part of an error message describes an operation, such as
// "opening the log". Such a part starts with a word that ends in -ing. A table name can end in -ing
// too, as in "billing has no key", so the word does not count if a verb such as "has" follows.
func startsWithGerund(part string) bool {
	first, rest, _ := strings.Cut(part, " ")
	second, _, _ := strings.Cut(rest, " ")
	return strings.HasSuffix(first, "ing") && !strings.HasSuffix(first, "thing") && !strings.Contains(first, ".") &&
		!slices.Contains([]string{"is", "has", "was", "does", "cannot"}, second)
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

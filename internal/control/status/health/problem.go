package health

import (
	"cmp"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/control/api"
)

// Problem is something that is wrong, in the words of an operator.
type Problem struct {
	Grave   bool     // changes are not published because of it
	What    string   // one short sentence, without a full stop
	Detail  string   // the small print, such as the words of a driver; "" if there is none
	Also    []string // the other parts of the cluster that have the same cause: "store search"
	Risk    string   // which data may be lost; "" if none
	Fix     string   // what to do; "" if it is not known
	Buttons []Button // the commands of Fix that the page can give

	who   string // the part that has the problem, as Also names it
	cause string // What without who; "" if no other part can have the same
}

// problemOf makes a problem of the last error of a part, after an introduction.
func problemOf(t api.LastError, who, about string) Problem {
	fault := t.Known()
	cause, detail := brief(fault.What, fault.Fix != "" || fault.Risk != "")
	return Problem{What: about + cause, Detail: detail, Risk: fault.Risk, Fix: fault.Fix, who: who, cause: cause}
}

// brief cuts the text of an error into its cause and the small print. Such a text is a chain: where it was found ("node a: "), what was being
// done ("opening the log: "), the sentence of a Fault, and the words of a library. It is cut as text, because earlier releases, stored backfills
// and the processes of stores pass it on in one piece.
//
// An error that is not explained has no such sentence. Then the cause is that what was being done fails.
func brief(text string, explained bool) (cause, detail string) {
	parts := chain(text)
	from := 0
	for from < len(parts)-1 && (isPlace(parts[from]) || explained && isDoing(parts[from])) {
		from++
	}
	to := from + 1
	if to < len(parts) && isDoing(parts[from]) {
		cause = parts[from] + " failed"
		return cause, strings.Join(slices.Delete(parts, from, to), link)
	}
	for to < len(parts) && len(strings.Fields(strings.Join(parts[from:to], link))) < 3 { // "ERROR" or "dial tcp" is no sentence
		to++
	}
	cause = strings.Join(parts[from:to], link)
	return cause, strings.Join(slices.Delete(parts, from, to), link)
}

// link joins the parts of the text of an error.
const link = ": "

// chain cuts the text of an error into its parts. A colon ends none within brackets or quotes, nor after a key of the file that a sentence names.
func chain(text string) (parts []string) {
	goesOn := func(part string) bool {
		last := part[strings.LastIndexByte(part, ' ')+1:]
		return strings.Count(part, "(") > strings.Count(part, ")") || strings.Count(part, `"`)%2 == 1 ||
			!isDoing(part) && slices.Contains([]string{"changed", "publish", "stores", "touches"}, last)
	}
	for piece := range strings.SplitSeq(text, link) {
		if last := len(parts) - 1; last >= 0 && goesOn(parts[last]) {
			parts[last] += link + piece
		} else {
			parts = append(parts, piece)
		}
	}
	return parts
}

func isPlace(part string) bool {
	return strings.HasPrefix(part, "node ") && strings.Count(part, " ") == 1
}

// isDoing reports whether a part of an error names an operation. A table may also be called "billing", but a verb follows it then.
func isDoing(part string) bool {
	first, rest, _ := strings.Cut(part, " ")
	second, _, _ := strings.Cut(rest, " ")
	return strings.HasSuffix(first, "ing") && !strings.HasSuffix(first, "thing") && !strings.Contains(first, ".") &&
		!slices.Contains([]string{"is", "has", "was", "does", "cannot"}, second)
}

// once joins the problems that have the same cause into the first of them. A Kafka that is away holds up pipelines, delay messages and stores.
func once(all []Problem) (joined []Problem) {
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
		first.Risk, first.Fix = extended(first.Risk, "; ", p.Risk), extended(first.Fix, "\n", p.Fix)
	}
	return joined
}

// extended adds more to a text, unless the text has it already, as a whole part or as its first case.
func extended(text, between, more string) string {
	if more == "" || strings.Contains(between+text+between, between+more+between) || strings.HasPrefix(text, more+"; ") {
		return text
	}
	return strings.TrimPrefix(text+between, between) + more
}

// UncoveredProblem returns why the table is not covered.
func UncoveredProblem(u api.Uncovered) Problem {
	return problemOf(api.LastError{Error: u.Why, Fault: u.Fault}, "table "+u.Table, "")
}

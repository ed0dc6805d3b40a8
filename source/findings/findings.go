// Package findings collects the results of a source's checks of a server.
//
// A check is listed as passed only if no problem is ever reported under its id.
package findings

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/typo"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
)

// List holds the findings of one run of the checks. The zero List is empty.
type List struct{ problems, passed []kafkasync.Finding }

// All returns the problems in the order in which they were found, then the passed checks.
func (l *List) All() []kafkasync.Finding { return append(slices.Clone(l.problems), l.passed...) }

// Errorf reports a problem that keeps a pipeline from starting, or would lose changes.
func (l *List) Errorf(id, why, fix, what string, args ...any) {
	l.report(id, kafkasync.SeverityError, why, faults.Fix{Text: fix}, fmt.Sprintf(what, args...))
}

// Warnf reports a problem that lets the pipeline run, but would cause avoidable harm during a later
// outage or failover. An example is a short binlog retention.
func (l *List) Warnf(id, why, fix, what string, args ...any) {
	l.report(id, kafkasync.SeverityWarning, why, faults.Fix{Text: fix}, fmt.Sprintf(what, args...))
}

// ErrorWithSQLFixf is Errorf for a suggested remedy that contains SQL statements.
func (l *List) ErrorWithSQLFixf(id, why string, fix faults.Fix, what string, args ...any) {
	l.report(id, kafkasync.SeverityError, why, fix, fmt.Sprintf(what, args...))
}

// WarnWithSQLFixf is Warnf for a suggested remedy that contains SQL statements.
func (l *List) WarnWithSQLFixf(id, why string, fix faults.Fix, what string, args ...any) {
	l.report(id, kafkasync.SeverityWarning, why, fix, fmt.Sprintf(what, args...))
}

// report adds a problem, and removes an earlier report that the same check has passed.
func (l *List) report(id string, severity kafkasync.Severity, why string, fix faults.Fix, what string) {
	l.passed = slices.DeleteFunc(l.passed, func(f kafkasync.Finding) bool { return f.ID == id })
	l.problems = append(l.problems, kafkasync.Finding{ID: id, Severity: severity, What: what, Why: why, Fix: fix.Text, SQL: fix.SQL})
}

// Okf reports that a check has passed. It does nothing if the check has reported a problem. It also
// does nothing if the check has called Hintf, which has already listed the check as passed.
func (l *List) Okf(id, what string, args ...any) {
	hinted := func(f kafkasync.Finding) bool { return f.ID == id && f.Why != "" }
	if !slices.ContainsFunc(l.passed, hinted) {
		l.Hintf(id, "", "", what, args...)
	}
}

// Hintf reports that a check has passed, and suggests an improvement. It does nothing if the check
// has reported a problem.
func (l *List) Hintf(id, why, fix, what string, args ...any) {
	if !l.HasProblem(id) {
		l.passed = append(l.passed, kafkasync.Finding{ID: id, Severity: kafkasync.SeverityOK, What: fmt.Sprintf(what, args...), Why: why, Fix: fix})
	}
}

// HasProblem returns whether one of these checks has found a problem.
func (l *List) HasProblem(ids ...string) bool {
	return slices.ContainsFunc(l.problems, func(f kafkasync.Finding) bool { return slices.Contains(ids, f.ID) })
}

// ReportFailure reports err as the result of the check with the given id. A plain error means that
// the check could not run. A Fault means that the pipeline would not start. The callback fills in
// the placeholders in the Fault's suggested remedy.
func (l *List) ReportFailure(id string, err error, fillPlaceholders func(fix string) string) {
	var kind kafkasync.FaultKind
	what, why, fix := err.Error(), "", faults.Fix{Text: "run kafkasync check again"}
	if fault, ok := errors.AsType[*kafkasync.Fault](err); ok {
		kind = fault.Kind
		what = fault.What
		why = cmp.Or(fault.Risk, "the pipeline does not publish all changes until this is fixed")
		if fault.Err != nil {
			why = fault.Err.Error()
		}
		if fault.Fix != "" {
			fix = faults.Fix{Text: fillPlaceholders(fault.Fix), SQL: fillPlaceholders(fault.SQL)}
		}
	}

	l.report(id, kafkasync.SeverityError, why, fix, what)
	l.problems[len(l.problems)-1].Kind = kind
}

// BackfillImpossible describes the consequence if a backfill cannot read a table.
const BackfillImpossible = "backfills cannot read the table, so its gaps (missed changes) cannot be repaired. " +
	"The refresh and touches settings also do not work for the table"

// JoinNames joins the names for a single line. It shortens a long list.
func JoinNames(all []string) string { return human.AbridgedList(all, 50) }

// MissingTableAdvice returns the suggested remedy for a config rule that names a nonexistent table.
// The remedy proposes the existing table with the most similar name. If no name is similar, the
// result is fallbackAdvice.
func MissingTableAdvice(name string, existingTables []string, fallbackAdvice string) string {
	if near := NearestName(name, existingTables); near != "" {
		return fmt.Sprintf("set %s in the table rule, or create the table %s", source.MatchOf(near), quote.Name(name))
	}
	return fallbackAdvice
}

// NearestName returns the name with the smallest edit distance, or "" if none is similar. It allows
// one edit per three bytes, since table names are long.
func NearestName(name string, all []string) string { return typo.NearestWithin(len(name)/3, name, all) }

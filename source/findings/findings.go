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
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/internal/lib/typo"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
)

// List holds the findings of one run of the checks. The zero List is empty.
type List struct{ problems, passed []kafkasync.Finding }

// Table marks the argument of a finding's format that is the finding's Subject.
type Table string

// All returns the problems in the order in which they were found, then the passed checks.
func (l *List) All() []kafkasync.Finding { return append(slices.Clone(l.problems), l.passed...) }

// Errorf reports a problem that keeps a pipeline from starting, or would lose changes.
func (l *List) Errorf(id, why, fix, what string, args ...any) {
	l.report(id, kafkasync.SeverityError, why, faults.Fix{Text: step.Prose(fix)}, what, args)
}

// Warnf reports a problem that lets the pipeline run, but would cause avoidable harm during a later
// outage or failover. An example is a short binlog retention.
func (l *List) Warnf(id, why, fix, what string, args ...any) {
	l.report(id, kafkasync.SeverityWarning, why, faults.Fix{Text: step.Prose(fix)}, what, args)
}

// ErrorWithSQLFixf is Errorf for a suggested remedy that contains SQL statements.
func (l *List) ErrorWithSQLFixf(id, why string, fix faults.Fix, what string, args ...any) {
	l.report(id, kafkasync.SeverityError, why, fix, what, args)
}

// WarnWithSQLFixf is Warnf for a suggested remedy that contains SQL statements.
func (l *List) WarnWithSQLFixf(id, why string, fix faults.Fix, what string, args ...any) {
	l.report(id, kafkasync.SeverityWarning, why, fix, what, args)
}

// WarnOfFault reports a table's fault as a warning, with the consequence why.
func (l *List) WarnOfFault(id, table, why string, fault *kafkasync.Fault) {
	l.Add(kafkasync.Finding{
		ID: id, Severity: kafkasync.SeverityWarning, Subject: table, Kind: fault.Kind,
		What: fault.What, Why: why, Fix: fault.Fix, Steps: fault.Steps,
	})
}

func (l *List) report(id string, severity kafkasync.Severity, why string, fix faults.Fix, what string, args []any) {
	l.Add(newFinding(id, severity, why, fix, what, args))
}

// Add adds a problem, and removes an earlier report that the same check has passed.
func (l *List) Add(problem kafkasync.Finding) {
	l.passed = slices.DeleteFunc(l.passed, func(f kafkasync.Finding) bool { return f.ID == problem.ID })
	l.problems = append(l.problems, problem)
}

func newFinding(id string, severity kafkasync.Severity, why string, fix faults.Fix, what string, args []any) kafkasync.Finding {
	f := kafkasync.Finding{ID: id, Severity: severity, What: fmt.Sprintf(what, args...), Why: why, SQL: fix.SQL}
	f.Fix, f.Steps = fix.Text.Fields()
	for _, arg := range args {
		if table, ok := arg.(Table); ok {
			f.Subject = string(table)
		}
	}
	return f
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
		l.passed = append(l.passed, newFinding(id, kafkasync.SeverityOK, why, faults.Fix{Text: step.Prose(fix)}, what, args))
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
	l.ReportTableFailure(id, "", err, fillPlaceholders)
}

// ReportTableFailure is ReportFailure for the check of one table.
func (l *List) ReportTableFailure(id, table string, err error, fillPlaceholders func(fix string) string) {
	f := kafkasync.Finding{ID: id, Severity: kafkasync.SeverityError, Subject: table, What: err.Error(), Fix: "run kafkasync check again"}

	if fault, ok := errors.AsType[*kafkasync.Fault](err); ok {
		f.Kind = fault.Kind
		f.What = fault.What
		f.Why = cmp.Or(fault.Risk, "the pipeline does not publish all changes until this is fixed")
		if fault.Err != nil {
			f.Why = fault.Err.Error()
		}
		if fault.Fix != "" {
			f.Fix = fillPlaceholders(fault.Fix)
			f.Steps = fault.Steps
			f.SQL = fillPlaceholders(fault.SQL)
		}
	}

	l.Add(f)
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

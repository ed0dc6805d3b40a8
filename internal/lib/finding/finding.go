// Package finding declares the ids of the findings of `kafkasync check`, and builds findings.
package finding

import "github.com/kafkasync/kafkasync"

// OK reports that a check has passed.
func OK(id, what string) kafkasync.Finding {
	return kafkasync.Finding{ID: id, Severity: kafkasync.SeverityOK, What: what}
}

// Warning reports a problem that lets the pipeline run, with its consequence and its fix.
func Warning(id, what, why, fix string) kafkasync.Finding {
	return kafkasync.Finding{ID: id, Severity: kafkasync.SeverityWarning, What: what, Why: why, Fix: fix}
}

// Error reports a problem that keeps a pipeline from starting, or would lose changes.
func Error(id, what, why, fix string) kafkasync.Finding {
	return kafkasync.Finding{ID: id, Severity: kafkasync.SeverityError, What: what, Why: why, Fix: fix}
}

// WarningOf is kafkasync.FindingOf for an error that is only a warning.
func WarningOf(id string, err error) kafkasync.Finding {
	f := kafkasync.FindingOf(id, err)
	f.Severity = kafkasync.SeverityWarning
	return f
}

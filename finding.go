package kafkasync

// Severity says whether a pipeline can start in spite of a Finding.
type Severity string

// The severities of a finding.
const (
	SeverityError Severity = "error" // the pipeline would not start, or would lose data
	// SeverityWarning means that the pipeline can run, but its setup would make a later failure
	// worse than necessary.
	SeverityWarning Severity = "warning"
	SeverityOK      Severity = "ok" // the check passed
)

// Finding is one result of checking a server before a pipeline starts. A check
// reports a problem of the server as a Finding; it returns an error if it could not
// examine the server. A Finding never holds a secret.
type Finding struct {
	ID       string   `json:"id"` // stable, "K02"; the documentation lists them
	Severity Severity `json:"severity"`
	What     string   `json:"what"`          // "the topic products does not exist"
	Why      string   `json:"why,omitempty"` // the consequence
	Fix      string   `json:"fix,omitempty"` // one command, or what to change in the config file
	// SQL holds the statements in Fix (the suggested remedy) that are safe to run without an
	// operator's decision, each ending in a semicolon. 'kafkasync init' lists them.
	SQL string `json:"-"`
	// Subject is the table or the topic that the finding is about, if there is exactly one.
	Subject string    `json:"-"`
	Kind    FaultKind `json:"-"` // of the Fault from which the finding was made
	Steps   Steps     `json:"-"` // see Fault.Steps
}

// FixSteps returns the steps of Fix.
func (f *Finding) FixSteps() Steps { return f.Steps.For(f.Fix) }

// FindingOf converts an error to a Finding, the result of a server check. If the error is a Fault,
// its Risk field becomes Finding.Why.
func FindingOf(id string, err error) Finding {
	doing, fault := FaultOf(err)
	return Finding{
		ID: id, Severity: SeverityError, Kind: fault.Kind,
		What: doing + fault.Summary(), Why: fault.Risk, Fix: fault.Fix, Steps: fault.Steps, SQL: fault.SQL,
	}
}

package api

import (
	"cmp"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/store/condition"
)

// LastError is the current error of a component, as text and in structured form.
type LastError struct {
	// the problem, the data at risk, and the fix; "" if there is no error
	Error string           `json:"error"`
	Fault *kafkasync.Fault `json:"fault"` // the structured form; null if there is no error
}

// LastErrorOf converts an error. It returns the zero value for nil.
func LastErrorOf(err error) LastError {
	if err == nil {
		return LastError{}
	}
	return LastError{Error: err.Error(), Fault: new(kafkasync.Flatten(err))}
}

// Of returns the error with the subject that has it, such as "node a".
func (e LastError) Of(subject string) LastError {
	fault := e.AsFault()
	fault.Subject = subject
	fault.Cause = cmp.Or(fault.Cause, fault.What)
	fault.What = subject + ": " + fault.What
	return LastError{Error: subject + ": " + e.Error, Fault: &fault}
}

// AsFault returns the error as a Fault, which is zero if there is no error.
func (e LastError) AsFault() kafkasync.Fault {
	if e.Fault == nil {
		return kafkasync.Fault{What: e.Error}
	}
	return *e.Fault
}

// Text returns the error with its row data set apart.
func (e LastError) Text() condition.Text { return condition.TextOf(new(e.AsFault())) }

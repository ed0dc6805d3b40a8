package api

import "github.com/kafkasync/kafkasync"

// LastError is what is wrong with a part of the cluster, as text and as data.
type LastError struct {
	Error string           `json:"error"` // the problem, the data at risk, and the fix; "" if all is well
	Fault *kafkasync.Fault `json:"fault"` // the same as data; null if all is well
}

// LastErrorOf returns the LastError of an error; none for nil.
func LastErrorOf(err error) LastError {
	if err == nil {
		return LastError{}
	}
	doing, fault := kafkasync.FaultOf(err)
	return LastError{Error: err.Error(), Fault: &kafkasync.Fault{What: doing + fault.Summary(), Risk: fault.Risk, Fix: fault.Fix}}
}

// In returns the error with the place where it was found in front: "node a: ".
func (t LastError) In(place string) LastError {
	fault := t.Known()
	fault.What = place + fault.What
	return LastError{Error: place + t.Error, Fault: &fault}
}

// Known returns the data of the error. A node of an earlier release sends only the text, which is then the What.
func (t LastError) Known() kafkasync.Fault {
	if t.Fault == nil {
		return kafkasync.Fault{What: t.Error}
	}
	return *t.Fault
}

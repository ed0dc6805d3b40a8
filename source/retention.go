package source

import (
	"errors"
	"fmt"
)

// LostError reports that WAL or binlog which the pipeline still needs is permanently unreadable.
type LostError struct {
	Err error // the Fault
	// After is the position at which reading can resume after the unreadable part. If it is "",
	// everything from the pipeline's position on is lost: call Repairable.RecoverFromLogLoss.
	After Position
	// Overflow is set if the server retained so much WAL for the pipeline that its disk was at
	// risk. Creating a new slot immediately could fill the disk again.
	Overflow bool
	// Final is set if the server is certainly the right one, and will never have the missing WAL or
	// binlog. The pipeline then recovers without a grace period.
	Final bool
}

// Error returns the text of the Fault.
func (e *LostError) Error() string { return e.Err.Error() }

// Unwrap returns the Fault.
func (e *LostError) Unwrap() error { return e.Err }

// WrapInLostError wraps err in a LostError that has no position to resume at (After is ""). It
// returns nil for nil.
func WrapInLostError(err error) error {
	if err == nil {
		return nil
	}
	return &LostError{Err: err}
}

// IsLostLog reports whether err's chain contains a LostError.
func IsLostLog(err error) bool { return errors.As(err, new(*LostError)) }

// RetainedLog describes the WAL or binlog that a server retains for a pipeline that is not reading.
type RetainedLog struct {
	Bytes  int64  // -1 if the server's retention does not depend on the pipeline
	Data   string // what is at risk if the pipeline stays idle too long
	Danger string // an imminent problem; "" if there is none
}

// Risk describes what can go wrong while the pipeline is not reading. If a problem is imminent
// (Danger), its description is appended.
func (l RetainedLog) Risk() string {
	if l.Danger == "" {
		return l.Data
	}
	return fmt.Sprintf("%s; note that %s", l.Data, l.Danger)
}

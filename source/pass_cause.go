package source

import "github.com/kafkasync/kafkasync/internal/lib/slicesx"

// PassCause says what is known about the changes for which a store runs a pass. It is stored.
type PassCause string

// The causes of a pass.
const (
	CauseUnknown    PassCause = ""            // such as DDL, a truncate, a gap or a failover
	CauseCheck      PassCause = "check"       // no change is known
	CauseLoggedRows PassCause = "logged_rows" // the WAL or binlog has shown changes of rows
	CauseRoutineGap PassCause = "routine_gap" // rows may also be gone, after a cascade or with a partition
)

// Merge returns the cause of a pass that serves two requests.
func (c PassCause) Merge(other PassCause) PassCause {
	for _, cause := range []PassCause{CauseUnknown, CauseRoutineGap, CauseLoggedRows} {
		if c == cause || other == cause {
			return cause
		}
	}
	return CauseCheck
}

// IsVolatileOnlyByClockOrCascade reports whether nothing else can change the query's documents
// without an entry in the WAL or binlog.
func (t *Trace) IsVolatileOnlyByClockOrCascade() bool {
	return slicesx.ContainsAll(t.Clocks, t.VolatileDespiteCascades())
}

package source

import (
	"slices"
	"strings"
)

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
	clocks := []string{
		"now()", "statement_timestamp()", "transaction_timestamp()", "clock_timestamp()", "age()",
		"curdate()", "curtime()", "sysdate()", "unix_timestamp()",
		"CURRENT_DATE", "CURRENT_TIME", "CURRENT_TIMESTAMP", "LOCALTIME", "LOCALTIMESTAMP",
		"UTC_DATE", "UTC_TIME", "UTC_TIMESTAMP",
	}

	return !slices.ContainsFunc(t.VolatileDespiteCascades(), func(why string) bool {
		what := strings.TrimPrefix(strings.TrimPrefix(why, "the query uses "), "the query calls ")
		return !slices.Contains(clocks, what)
	})
}

package api

import "time"

// Notice says that consumers may hold rows which a table has lost in a routine operation. It is no
// problem, and starts no backfill.
type Notice struct {
	Pipeline string    `json:"pipeline"`
	Table    string    `json:"table"`
	Cause    string    `json:"cause"`
	Since    time.Time `json:"since"`
	Fix      string    `json:"fix"` // the backfill that removes the rows
	// Count is the number of tables, if Table is a pattern: see Status.Summarized.
	Count int `json:"count,omitempty"`
}

func summarizeNotices(notices []Notice) []Notice {
	describe := func(n *Notice) (table string, kind [2]string) {
		if n.Count > 0 {
			return "", kind
		}
		return n.Table, [2]string{n.Pipeline, n.Cause}
	}

	return FoldTenants(notices, describe, func(pattern string, group []*Notice) Notice {
		sum := *group[0]
		sum.Table = pattern
		sum.Count = len(group)
		sum.Fix = StartBackfill{Pipeline: sum.Pipeline, Table: pattern}.CommandLine()
		return sum
	})
}

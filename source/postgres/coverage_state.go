package postgres

import (
	"maps"
	"sync"
)

// loggedProblems remembers which reasons for not capturing a table were already logged. It is kept
// across restarts of the pipeline, because each retry finds the same problems.
type loggedProblems struct {
	mu     sync.Mutex
	logged map[string]string // by table
}

// recordIfNew stores text as the problem last logged for a table, and reports whether it differs
// from the previous text.
func (n *loggedProblems) recordIfNew(table, text string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.logged[table] == text {
		return false
	}
	if n.logged == nil {
		n.logged = map[string]string{}
	}
	n.logged[table] = text
	return true
}

// forgetResolved forgets the tables that have no problem any more.
func (n *loggedProblems) forgetResolved(problems map[string]error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	maps.DeleteFunc(n.logged, func(table, _ string) bool { return problems[table] == nil })
}

package source

// DeniedError means that the database user lacks the privileges to run a query. It is wrapped in a
// Fault whose suggested fix grants all missing privileges.
type DeniedError struct {
	// Tables lists the tables that the query reads. The list may be incomplete.
	Tables []string
	// Trace describes which tables the query depends on. It is derived from the catalog alone, and
	// is nil if the user may not read the catalog. The server has not validated the SQL in this
	// Trace, so use it only to advise the user, never to update an index or cache.
	Trace *Trace
	Err   error
}

// Error returns the database's error message.
func (e *DeniedError) Error() string { return e.Err.Error() }

// Unwrap returns the cause.
func (e *DeniedError) Unwrap() error { return e.Err }

package source

// DeniedError is in the chain of the Fault for a query that the database user lacks the privileges
// to run. That Fault's suggested remedy grants all missing privileges.
type DeniedError struct {
	// Tables lists the tables that the query reads. The list may be incomplete.
	Tables []string
	// Trace describes the tables and columns that the query depends on. It is derived from the
	// database catalog alone, and is nil if the user may not even read the catalog. A Trace also
	// holds generated SQL statements, which in this case the server has not validated. So use it
	// only to give advice, never to sync a store.
	Trace *Trace
	Err   error
}

// Error returns the database's error message.
func (e *DeniedError) Error() string { return e.Err.Error() }

// Unwrap returns the cause.
func (e *DeniedError) Unwrap() error { return e.Err }

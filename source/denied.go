package source

// DeniedError is in the chain of the Fault for a query that the database user lacks the privileges
// to run. That Fault's suggested remedy grants all missing privileges.
type DeniedError struct {
	// Tables are those that the query reads, as far as they are known.
	Tables []string
	// Trace holds the query's dependencies, derived from the catalog alone; nil if the user cannot
	// read the catalog either. It is only for advice. A store must not use it, because the server
	// has not validated its lookup queries.
	Trace *Trace
	Err   error
}

// Error returns the database's error message.
func (e *DeniedError) Error() string { return e.Err.Error() }

// Unwrap returns the cause.
func (e *DeniedError) Unwrap() error { return e.Err }

package source

// DeniedError is in the chain of the Fault for a query that the database user lacks the privileges
// to run. That Fault's suggested remedy grants all missing privileges.
type DeniedError struct {
	// Tables are those that the query reads, as far as they are known.
	Tables []string
	// Trace describes the tables and columns that the query depends on, derived from the database
	// catalog alone. It is nil if the user may not even read the catalog. Use it only to give
	// advice, never to sync a store: the database server has not validated the SQL in it.
	Trace *Trace
	Err   error
}

// Error returns the database's error message.
func (e *DeniedError) Error() string { return e.Err.Error() }

// Unwrap returns the cause.
func (e *DeniedError) Unwrap() error { return e.Err }

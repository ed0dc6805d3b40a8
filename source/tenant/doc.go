// Package tenant lets one store serve all tenants of an application that has a schema for each. To
// the store, the tenants' tables of one name are a single table, such as tenant_*.products, whose
// key begins with the tenant. The package turns the store's requests into those for one tenant.
//
// No row may reach another tenant's document. So a query is never left to the session's search
// path, which silently skips a schema that is dropped or forbidden. Each of its tables gets the
// tenant's schema, and a query runs only after an analysis has shown that it reads nothing else of
// any tenant.
//
//	id.go         a document's ID: the tenant and the row's key
//	template.go   the query for one tenant
//	directory.go  which tenants exist, and whether the query may run for each
//	verdict.go    groups the tenants that are alike, and judges each group by its largest tenant
//	analyze.go    the analysis for one tenant, and what it refuses
//	trace.go      the dependencies of all groups
//	advice.go     a fix for every tenant that needs it
//	columns.go    the columns of the documents, with types that suit all tenants
//	reader.go     loads documents, and keeps one tenant's failure from the others
//	census.go     reports the tenants that have come, gone, changed or failed
//	identity.go   tells which DDL on a tenant's tables cannot have changed a document
//	cursor.go     pages through the rows of all tenants
package tenant

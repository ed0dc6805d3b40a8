// Package trace analyzes a store's query to find out which documents a changed row affects. It
// supports Postgres, MySQL and MariaDB.
//
// For each table, the package generates a lookup: a query that joins from the changed rows back to
// the keys of the affected documents. A lookup runs some time after the change, when other rows may
// have changed too. It still finds every document, for this reason:
//   - Think of a document as computed by nested loops that read the tables in a fixed join order.
//   - If the document has changed, there is a first read whose result differs.
//   - The rows that were read before that one are unchanged, so the database still has them.
//   - So the lookup for that read succeeds if it joins only to tables earlier in the join order.
//
// plan.go and plan_pushdown.go give the resulting rules, each with an example.
//
// Terms used in this package:
//   - root table: the store's main table, which has one row per document.
//   - item: an entry of a FROM clause, or a subquery. An occurrence is an item that reads a table.
//   - term: one of the conditions that AND combines in WHERE or ON.
//   - guard: a term that a row must satisfy to affect a document, and that references no table
//     later in the join order.
//   - linked: connected to the document key by a chain of guards.
//   - untraced: without a lookup, so a change to the table triggers a full comparison of the target
//     with the query. That is slow but never misses a document, so it is the fallback whenever the
//     analysis is unsure.
//
// # From a query to its lookups
//
//  1. Analyze (trace.go) takes the query, and a Catalog that describes the database (catalog.go).
//  2. The binder (bind*.go) resolves names and expands views. Its result is a tree of queries,
//     items and expressions (model.go, expr.go).
//  3. The planner (plan.go, plan_pushdown.go, recursive.go) chooses the join order, and path.go
//     builds a join back to the key for each occurrence.
//  4. The paths of a table become its lookups (lookup.go), with filters that spare some changed
//     rows a query (filter.go). render.go prints their SQL.
//  5. At run time, a Finder runs the lookups for changed rows (finder.go).
//
// # Reading order
//
// Read the files in the order above, and then:
//
//   - columns.go: the columns whose updates or DDL can change a document
//   - root.go: how result rows relate to the root table
//   - obstacle.go: why a table is untraced
//   - advice.go, advice_conversion.go: the indexes that a query or a lookup lacks, or cannot use
//   - fingerprint.go: the hashes that show whether DDL concerns a query
package trace

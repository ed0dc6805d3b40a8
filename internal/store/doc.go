// Package store keeps a target equal to the result of a query. A store consumes its table's topic,
// loads the documents of the changed rows, and writes them with versions, so that an older write
// never overwrites a newer one.
//
// A fill is one generation of the documents: the initial load or a reindex. The leader keeps the
// state of each fill in Raft (package record). A store process reports to the leader (see idle.go
// for when), and runs the tasks (see fill.tasks) of each fill in the leader's answer. Tasks do not
// talk to each other: a task reads the last answer, and sends a record.Event.
//
// A new fill is Record.Next, and moves through these states:
//
//	state                who      does                                  next state
//	Planned              process  checks the owner; creates the index   Created
//	Created              leader   sets the offsets, starts a backfill   Filling
//	Filling              leader   waits for the backfill; delete guard  Sent
//	Sent, Sweep > Swept  process  deletes the documents without a row   Sent, Sweep == Swept
//	Sent                 process  delete guard; moves the alias         Record.Served
//
// These fields interrupt a fill:
//
//	field        set when                       effect                       cleared by
//	Outdated     data loss, 'store rebuild'     a new fill replaces it       never
//	Resending    the embedded broker restarts   see leader/restart.go        the leader, or a sweep
//	MoreRefused  over 100 rejected documents    resend once the 100 succeed  the resend
//	Passes       a change that has no message   reconciliation: see pass.go  the pass
//	Drift        a background pass finds drift  more passes, see pass.go     an hour without drift
//	Adopt        'store adopt'                  lifts the delete guard       a broker restart
package store

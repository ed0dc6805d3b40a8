package postgres

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
)

// Texts for an operator: what is lost, and what to do.
const (
	riskSlotGone = "changes made after the last checkpoint and before a new slot is created can no longer be read"
	namePlace    = faults.Pipeline // replaced by Source.explain
	fixNewSlot   = faults.NewSlot
	fixAdoptSlot = "kafkasync recover " + namePlace + " --adopt-slot # skips the missing changes and resumes at the slot's position; " +
		"the affected tables are then resent, unless backfills are disabled"
	// fixPass skips a single transaction; see stream.explainUnsendable.
	fixPass = "kafkasync recover " + namePlace + " --skip-to %s --accept-gap # skips this one transaction; " +
		"the affected tables are then resent, unless backfills are disabled"
	fixOtherSlot = "set source.postgres.slot and source.postgres.publication to names that are not in use"
	fixCheck     = faults.Check
	fixPooler    = "point source.postgres.url at the Postgres server itself, not at a pooler such as PgBouncer or RDS Proxy"
	fixStandby   = "list the primary and its standbys in source.postgres.url, and add target_session_attrs=read-write"
	fixReadOnly  = "if the server is a standby: " + fixStandby + "; if it is the primary, fix the reason why it was made read-only (a full disk, a " +
		"failover), then: ALTER SYSTEM RESET default_transaction_read_only;\nSELECT pg_reload_conf(); -- " + orHosted
	fixLocks = "raise max_locks_per_transaction, which is 64 by default, and restart Postgres"
)

// explain puts the pipeline's name into the fix of a Fault. It returns err.
func (s *Source) explain(err error) error { return faults.Named(err, s.pipeline) }

// refusal returns the first Fault that a condition has found as an error. It returns nil if there is none, which an error that holds a nil
// Fault would not be.
func refusal(found ...*kafkasync.Fault) error {
	for _, f := range found {
		if f != nil {
			return f
		}
	}
	return nil
}

// classify wraps err with doing, which says what failed, and makes a known error a Fault: see faults.Classify. If the server says that log is
// gone, that is a source.LostError.
func classify(err error, doing string) error {
	gone := lostLog(err) != nil && !source.IsLost(err)
	if err = faults.Classify(err, doing, faultOf); gone {
		return source.Lost(err)
	}
	return err
}

// oneLine prints an error on one line: pgx lists the attempts of a connection on a line each. It leaves out those
// that say nothing: see telling.
type oneLine struct{ err error } //nolint:errname // a wrapper, named after its effect

func (e oneLine) Error() string {
	text := joinLines(e.err.Error())
	var connect *pgconn.ConnectError
	var attempts interface {
		error
		Unwrap() []error
	}
	if errors.As(e.err, &connect) && errors.As(connect.Unwrap(), &attempts) {
		text = strings.Replace(text, joinLines(attempts.Error()), strings.Join(telling(attempts.Unwrap()), " "), 1)
	}
	return text
}

func (e oneLine) Unwrap() error { return e.err }

func joinLines(text string) string { return strings.Join(strings.Fields(text), " ") }

// faultOf returns the Fault for a known error, or nil, and the error to print with it.
func faultOf(err error) (*kafkasync.Fault, error) {
	if fault := urlFault(err); fault != nil {
		return fault, nil
	}
	var (
		fault   *kafkasync.Fault
		pg      *pgconn.PgError
		connect *pgconn.ConnectError
	)
	if !errors.As(err, &pg) {
		fault = networkFault(err)
	} else {
		if errors.As(err, &connect) {
			fault = loginFault(pg, connect.Config)
		}
		if fault == nil {
			fault = serverFault(pg)
		}
	}
	return fault, oneLine{err}
}

// serverFault returns the Fault for an error of the server that can occur on any connection, nil if it is not known.
func serverFault(pg *pgconn.PgError) *kafkasync.Fault {
	if fault := lostLog(pg); fault != nil {
		return fault
	}
	switch pg.Code {
	case "55000":
		return stateFault(pg)
	case "53200":
		if lacksLocks(pg) {
			return &kafkasync.Fault{What: "the server's lock table is full", Fix: fixLocks} // it may have room in a moment
		}
	case "58P01":
		// This may be any file. For example, pgoutput.so is missing for a moment while its package is upgraded.
		return &kafkasync.Fault{Class: kafkasync.Wait, What: "a file is missing on the server", Fix: "check the server's installation and the server log"}
	}
	if fault := codeFault(pg.Code); fault.What != "" {
		return &fault
	}
	return nil
}

// lostLog returns the Fault for an error which says that the server has no log any more that the slot needs, or cannot decode it; nil for any other.
func lostLog(err error) *kafkasync.Fault {
	var pg *pgconn.PgError
	if !errors.As(err, &pg) {
		return nil
	}
	lost := func(what string) *kafkasync.Fault {
		return &kafkasync.Fault{Class: kafkasync.Stop, What: what, Risk: riskSlotGone, Fix: fixNewSlot}
	}
	switch pg.Code {
	case "55000":
		if text := pg.Message + " " + pg.Detail; !strings.Contains(text, "invalidated") && !strings.Contains(text, "can no longer") {
			return nil
		}
		what := "the replication slot was invalidated"
		if pg.Detail != "" {
			what += " (" + strings.TrimSuffix(pg.Detail, ".") + ")"
		}
		return lost(what)
	case "42704":
		if says(pg, "publication", "get_publication_oid") {
			return unpublished()
		}
		if says(pg, "slot", "ReplicationSlotAcquire") {
			return lost("the replication slot does not exist")
		}
	case "58P01":
		if says(pg, "WAL segment", "WalSndSegmentOpen") {
			return lost("the server has removed WAL that the replication slot still needs")
		}
	}
	return nil
}

// lacksLocks reports whether the server has refused a statement because all sessions together hold as many locks as it has room for.
func lacksLocks(pg *pgconn.PgError) bool {
	return pg.Code == "53200" && strings.Contains(pg.Hint, "max_locks_per_transaction") // else it is short of memory
}

// says reports whether an error has these words in its message, or comes from this function of the server. Servers may
// translate their messages, but not the names of their functions.
func says(pg *pgconn.PgError, words, function string) bool {
	return pg.Routine == function || strings.Contains(pg.Message, words)
}

// unsendable returns why the server can never send a row, to follow "a row", or "" for any other error.
func unsendable(pg *pgconn.PgError) string {
	switch {
	case pg.Code == "22021" || pg.Code == "22P05":
		return "contains text that the server cannot convert to UTF-8"
	// Before Postgres 18 the message of 54000 says "out of memory", but a server that is really short of memory
	// sends 53200.
	case pg.Code == "54000" || isOverflow(pg):
		return "is larger than the server's limit of 1 GB per message"
	}
	return ""
}

// isOverflow reports whether the server has tried to use more than 1 GB at once. The message of an internal error is never translated.
func isOverflow(pg *pgconn.PgError) bool {
	return strings.HasPrefix(pg.Message, "invalid memory alloc request size")
}

// codeFault returns the Fault for an error that its SQLSTATE alone identifies, the zero
// Fault if the code is not known.
func codeFault(code string) kafkasync.Fault {
	switch code {
	case "08P01":
		return kafkasync.Fault{
			Class: kafkasync.Wait, What: "the server does not support the replication protocol; is it a connection pooler?",
			Fix: fixPooler,
		}
	case "0A000":
		return kafkasync.Fault{Class: kafkasync.Wait, What: "the server does not support this operation; is it a standby running Postgres 15 or earlier?", Fix: fixStandby}
	case "25006":
		return kafkasync.Fault{Class: kafkasync.Wait, What: "the server is read-only", Fix: fixReadOnly}
	case "42501":
		return kafkasync.Fault{Class: kafkasync.Wait, What: "the role lacks a privilege", Fix: fixCheck}
	case "53100":
		return kafkasync.Fault{Class: kafkasync.Wait, What: "the server's disk is full", Fix: "free disk space on the database server"}
	case "53300":
		return kafkasync.Fault{
			Class: kafkasync.Wait, What: "the server has no free connection or walsender",
			Fix: "close unused connections, or raise max_connections or max_wal_senders and restart Postgres",
		}
	case "53400":
		return kafkasync.Fault{
			Class: kafkasync.Wait, What: "all replication slots are in use",
			Fix: "drop an unused slot (SELECT slot_name, active FROM pg_replication_slots), or raise max_replication_slots and restart Postgres",
		}
	case "55006":
		return kafkasync.Fault{
			Class: kafkasync.Wait, What: "the replication slot is in use by another process",
			Fix: "no action is needed if a node was just replaced (the server releases the slot within " +
				"wal_sender_timeout); otherwise stop the other process",
		}
	case "57014":
		return kafkasync.Fault{What: "the server cancelled the statement"}
	case "57P01":
		return kafkasync.Fault{What: "the server is shutting down, or an administrator terminated the connection"}
	case "57P02":
		return kafkasync.Fault{What: "the server is restarting after a crash"}
	case "57P03":
		return kafkasync.Fault{What: "the server is not accepting connections yet"}
	}
	switch code[:min(2, len(code))] { // the class of the code
	case "08":
		return kafkasync.Fault{What: "the connection to the server broke"}
	case "28":
		return kafkasync.Fault{
			Class: kafkasync.Wait, What: "the server rejects the credentials",
			Fix: "correct the user in source.postgres.url, or the password in source.postgres.password",
		}
	}
	return kafkasync.Fault{}
}

// stateFault distinguishes the causes of 55000 by words of the message. Names of settings and terms of
// the protocol are not translated. An unknown cause is of class Wait.
func stateFault(pg *pgconn.PgError) *kafkasync.Fault {
	text := pg.Message + " " + pg.Detail
	has := func(words ...string) bool {
		for _, w := range words {
			if strings.Contains(text, w) {
				return true
			}
		}
		return false
	}
	switch {
	case has("wal_level"):
		return &kafkasync.Fault{Class: kafkasync.Wait, What: "the server's WAL is not configured for logical decoding", Fix: fixCheck}
	case has("was not created in this database", "physical"):
		return &kafkasync.Fault{
			Class: kafkasync.Stop, What: "the replication slot is a physical slot, or belongs to another database",
			Fix: fixOtherSlot,
		}
	}
	return &kafkasync.Fault{Class: kafkasync.Wait, What: "the server's state does not allow this operation", Fix: fixCheck}
}

// unpublished returns the Fault for log from before the publication was created. Decoding looks the publication
// up as of the change that it decodes, so creating it again does not help for older changes.
func unpublished() *kafkasync.Fault {
	return &kafkasync.Fault{
		Class: kafkasync.Stop, What: "the server cannot decode a change in the WAL, because the publication did not exist when the change was written",
		Risk: "changes written while the publication did not exist are not published", Fix: fixNewSlot,
	}
}

// publicationGone returns the error for a slot whose publication does not exist.
func publicationGone(name string) error {
	return source.Lost(stopFault("changes made after the publication was dropped are not published", fixNewSlot,
		"the publication %s no longer exists", name))
}

// mend returns the statement with the lowest cost after which UPDATE and DELETE work while publication p holds the heap.
func (h *heap) mend(p *publication) string {
	if h.Unsent == 's' && p.OID != 0 {
		return sendGenerated(p.Name) + othersToo
	}
	return h.identityFix(nil)
}

// othersToo follows sendGenerated where UPDATE and DELETE depend on it.
const othersToo = " -- repeat this for every other publication that includes the table"

func sendGenerated(publication string) string {
	return fmt.Sprintf("ALTER PUBLICATION %s SET (publish_generated_columns = stored);", quoteName(publication))
}

// identityFix returns the statement with the lowest cost that puts the columns into the
// heap's replica identity. Without columns, any usable replica identity will do.
func (h *heap) identityFix(columns []string) string {
	if fix := h.indexFix(columns); fix != "" {
		return fix
	}
	if h.UnsentIfFull {
		with := "a primary key"
		if len(columns) > 0 {
			with = "a unique index over " + strings.Join(columns, ", ") + " (all NOT NULL), and set REPLICA IDENTITY USING INDEX to that index"
		}
		return "give " + h.Name + " " + with + "; do not use REPLICA IDENTITY FULL: " + brokenByFull
	}
	if h.primaryKey() != nil {
		return h.fullFix()
	}
	return h.fullFix() + "; adding a primary key instead would generate less WAL"
}

// brokenByFull says what REPLICA IDENTITY FULL may do to a heap with UnsentIfFull.
const brokenByFull = "it makes the application's UPDATE and DELETE fail if a publication of the table has a column list or " +
	"omits a generated column"

func (h *heap) fullFix() string {
	return "ALTER TABLE " + h.quoted() + " REPLICA IDENTITY FULL; -- writes the full old row to the WAL"
}

// indexFix returns identityFix if there is an index that will do, else "".
func (h *heap) indexFix(columns []string) string {
	alter := "ALTER TABLE " + h.quoted() + " REPLICA IDENTITY "
	fits := func(x index) bool {
		return x.Usable && holdsAll(x.Columns, columns) && (!h.UnsentIfFull || !x.Generated)
	}
	for _, x := range h.Indexes {
		if x.Primary && fits(x) {
			return alter + "DEFAULT;"
		}
	}
	for _, x := range h.Indexes {
		if x.NotNull && fits(x) {
			fix := alter + "USING INDEX " + quoteName(x.Name) + ";"
			if h.UnsentIfFull {
				fix += " -- if a publication has a column list, the list must include the replica identity's columns"
			}
			return fix
		}
	}
	return ""
}

// oldRowFix returns what helps if the log lacks the old rows that a key of the rule needs.
func (h *heap) oldRowFix(key string) string {
	or := "remove " + key + " from the rule"
	if h.UnsentIfFull {
		return or + "; do not use REPLICA IDENTITY FULL: " + brokenByFull
	}
	return h.fullFix() + "; or " + or
}

// missingKeyFix returns the statement that gives a table the primary key that its rule needs; "" if the rule needs none, or lacks more.
func missingKeyFix(sel source.Selector, t *table) string {
	all := attributeNames(t.Columns)
	if len(t.primaryKey()) > 0 || len(all) == 0 {
		return ""
	}
	_, without := sel.Columns(t.Name, all, nil)
	if _, with := sel.Columns(t.Name, all, all[:1]); with != nil || without == nil {
		return ""
	}
	return keyFix(t, all)
}

// keyFix returns the statement that gives a table a primary key: over the columns of a unique
// index if there is a suitable one, else over a new column.
func keyFix(t *table, all []string) string {
	for _, x := range t.Indexes {
		if x.Usable && x.NotNull {
			quoted := make([]string, len(x.Columns))
			for i, name := range x.Columns {
				quoted[i] = quoteName(name)
			}
			return fmt.Sprintf("ALTER TABLE %s ADD PRIMARY KEY (%s); -- or set key: [%s] in the table's rule",
				t.quoted(), strings.Join(quoted, ", "), strings.Join(x.Columns, ", "))
		}
	}
	name := "id"
	for slices.Contains(all, name) {
		name = "row_" + name
	}
	return fmt.Sprintf("ALTER TABLE %s ADD COLUMN %s bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY; -- rewrites the table; or, "+
		"in the table's rule, list columns that identify a row under key, or set skip: true", t.quoted(), quoteName(name))
}

// addWhole returns the statements that remove a table from the publication and add it again without row filter and column list.
func addWhole(publication string, t *table) string {
	return "BEGIN; " + renewMembership(publication, t.quoted()) + " COMMIT;"
}

// renewMembership returns the statements that remove a table from the publication and add it again. Run them in one transaction.
func renewMembership(publication, quoted string) string {
	return fmt.Sprintf("ALTER PUBLICATION %s DROP TABLE %s; ALTER PUBLICATION %[1]s ADD TABLE %[2]s;", quoteName(publication), onlyTable(quoted))
}

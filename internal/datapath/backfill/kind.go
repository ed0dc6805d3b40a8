package backfill

// An initial snapshot, a reindex and the fan-out of a changed parent all read a table in pages and
// publish its ids. They differ only in policy, which this file holds as one row for each kind.

// Kind is the job that a backfill does. The values are stored.
type Kind string

// The kinds of backfills.
const (
	// Repair starts by itself for a table's gaps. The gaps say whether it is an initial snapshot or
	// a routine repair, because they can change until it ends.
	Repair Kind = "repair"
	// Refresh is repeated at the interval of a rule's key refresh.
	Refresh Kind = "refresh"
	// Resend is an operator's backfill of a whole table for all consumers. It approves the deletes
	// that the delete guard withholds.
	Resend Kind = "resend"
	// Filtered is an operator's backfill of the rows that meet Backfill.Where.
	Filtered Kind = "filtered"
	// NamedIDs is an operator's backfill of Backfill.IDs.
	NamedIDs Kind = "ids"
	// Rebuild is a whole table for one group, at the request of an operator or a store.
	Rebuild Kind = "rebuild"
	// AutoRebuild is a whole table for a consumer that the leader has found to lack messages.
	AutoRebuild Kind = "auto-rebuild"
	// Truncate is the part of a rebuild for a dropped table. It reads no rows: package drop repeats
	// the table's truncate for the group.
	Truncate Kind = "truncate"
	// Load is a whole table for a store that has no documents to lose, or the approval to lose them.
	Load Kind = "load"
	// Touch sends the rows that meet Backfill.Where, because a change to another table affects them.
	Touch Kind = "touch"
	// TouchAll replaces a Touch whose rows cannot be selected.
	TouchAll Kind = "touch-all"
	// Partitions sends the rows of Backfill.Partitions, which have come or gone.
	Partitions Kind = "partitions"
	// Summary is what remains of a table's last complete backfill for all consumers.
	Summary Kind = "summary"
)

// Why is the reason that the API gives for a backfill.
type Why string

// The values of Why.
const (
	WhyOrder     Why = "order"
	WhyGap       Why = "gap"
	WhyRefresh   Why = "refresh"
	WhyRebuild   Why = "rebuild"
	WhyTouch     Why = "touch"
	WhyPartition Why = "partition"
)

// policy is one row of the table in Kind.policy.
type policy struct {
	why      Why
	start    start
	audience audience
	ending   ending
	repairs  damage
	guard    guard
}

// start says when a backfill may read its first row.
type start int

const (
	atOnce       start = iota
	onceReady          // once its gaps are ready, and the table's cooldown has ended
	shortlyReady       // once the table's gaps are ready, or it has waited for them briefly
	onSchedule         // when its round is due
	inLine             // once a running one of its kind has ended; later changes join it meanwhile
)

// audience says who gets a backfill's messages.
type audience int

const (
	asOrdered     audience = iota // the group in Backfill.For, or else all
	oneGroup                      // the group in Backfill.For
	allGroups                     // all consumers of the table
	alsoRelatives                 // those, and the consumers of the tables that its rows touch
)

// ending says whether a backfill's last message tells its readers to delete the rows that it has
// not sent. That is safe only after all rows.
type ending int

const (
	noSweep ending = iota
	withSweep
)

// damage says what a backfill makes up for.
type damage int

const (
	staleRows     damage = iota // whatever its readers have got wrong; no gap is closed
	openGaps                    // the gaps that are ready at its start
	unsentChanges               // changes that have no messages of their own, for which a user may be waiting
)

// guard says when the delete guard may withhold a backfill's sweep.
type guard int

const (
	unguarded      guard = iota
	guardedInDoubt       // while the table has missed changes, or another of its sweeps is withheld
	guarded
)

func (k Kind) policy() policy {
	switch k {
	case Repair, Summary:
		return policy{WhyGap, onceReady, allGroups, withSweep, openGaps, guarded}
	case Refresh:
		return policy{WhyRefresh, onSchedule, allGroups, withSweep, staleRows, guarded}
	case Resend:
		return policy{WhyOrder, shortlyReady, allGroups, withSweep, openGaps, unguarded}
	case Filtered, NamedIDs:
		return policy{WhyOrder, atOnce, asOrdered, noSweep, staleRows, unguarded}
	case Rebuild:
		return policy{WhyOrder, atOnce, oneGroup, withSweep, staleRows, guardedInDoubt}
	case AutoRebuild:
		return policy{WhyRebuild, atOnce, oneGroup, withSweep, staleRows, guarded}
	case Truncate:
		return policy{WhyRebuild, atOnce, oneGroup, noSweep, staleRows, unguarded}
	case Load:
		return policy{WhyOrder, atOnce, oneGroup, withSweep, staleRows, unguarded}
	case Touch:
		return policy{WhyTouch, inLine, alsoRelatives, noSweep, unsentChanges, unguarded}
	case TouchAll: // each table that it touches has a backfill of its own
		return policy{WhyTouch, inLine, allGroups, noSweep, unsentChanges, unguarded}
	case Partitions:
		return policy{WhyPartition, inLine, alsoRelatives, noSweep, unsentChanges, unguarded}
	}
	return policy{} // the stored backfill cannot be read, or awaits its migration
}

// KindOfOrder returns the kind of the backfill that an operator asks for.
func KindOfOrder(where string, ids []string, group string) Kind {
	switch {
	case len(ids) > 0:
		return NamedIDs
	case where != "":
		return Filtered
	case group != "":
		return Rebuild
	}
	return Resend
}

// Why returns the reason that the API gives.
func (k Kind) Why() Why { return k.policy().why }

// Sweeps reports whether the backfill sends all rows of its table, and then a sweep.
func (k Kind) Sweeps() bool { return k.policy().ending == withSweep }

// CarriesChanges reports whether the backfill is a part of the change stream, unlike bulk work.
func (k Kind) CarriesChanges() bool { return k.policy().repairs == unsentChanges }

// resendsTable reports whether all consumers get all rows and the sweep.
func (k Kind) resendsTable() bool { return k.Sweeps() && k.policy().audience == allGroups }

func (k Kind) closesGaps() bool { return k.policy().repairs == openGaps }

func (k Kind) touchesRelatives() bool { return k.policy().audience == alsoRelatives }

// isAwaited reports whether whoever has stored the backfill watches for its result.
func (k Kind) isAwaited() bool { return k.Why() == WhyOrder || k.Why() == WhyRebuild }

package condition

// The kinds of nodes, pipelines, delays and consumers, which can also have Fails, Paused and Lag.
// The journal of events stores them in its IDs, so none may be renamed.
const (
	Warning        Kind = "warning"
	NotStarted     Kind = "start"
	NoTables       Kind = "no-tables"
	Uncaptured     Kind = "uncaptured"
	RefusedSchema  Kind = "schema"
	BackfillWaits  Kind = "backfill-waiting"
	BackfillFailed Kind = "backfill-failed"
	Gap            Kind = "gap"

	LostDelays   Kind = "lost"
	UnusedTopics Kind = "unused-topics"

	Idle          Kind = "idle"
	Expired       Kind = "expired"
	DeadLetters   Kind = "dead-letters"
	LettersUnread Kind = "letters-unread"
	Denied        Kind = "denied"
	Unchecked     Kind = "unchecked"
)

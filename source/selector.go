package source

import "time"

// Selector tells a source what the config file and the stores ask of its tables. The program has
// one implementation, route.Router. A test's selector embeds sourcetest.Columns.
type Selector interface {
	TableRules
	MessageRules
	ResendRules
	Inheritance
	StoreNeeds
	TopicClaims
	KeyCodec
}

// TableRules decide which tables and columns are captured.
type TableRules interface {
	// Captures reports whether changes of the table are wanted.
	Captures(table string) bool
	// WantedColumns returns the columns of a captured table whose values are wanted, given all its
	// columns and its primary key in key order. It fails if a rule names a column that the table
	// does not have, or if there is no key.
	WantedColumns(table string, columns, primaryKey []string) ([]string, error)
	// IgnoredColumns returns the columns of a captured table that affect no Kafka message. Most
	// tables have none. A source skips an update that changes only these columns, provided that the
	// WAL or binlog holds the whole old row.
	IgnoredColumns(table string, primaryKey []string) []string
	// TrackedColumns returns the columns of a table whose old and new values its messages report.
	// They are optional, like the columns that stores read.
	TrackedColumns(table string) []string

	// HasRules reports whether the config file has rules that select tables. If not, only the
	// tables that stores read are captured.
	HasRules() bool
	// AnyRuleMatches reports whether any rule matches the table, including a skip rule.
	AnyRuleMatches(table string) bool
	// IsCapturedOnlyByWildcard reports whether nothing but a rule with a wildcard asks for a table:
	// no rule names it, and it is no store's table.
	IsCapturedOnlyByWildcard(table string) bool
	// MissingNamedTables returns the tables that a rule captures by their full name, but that are
	// missing from the given list.
	MissingNamedTables(tables []string) []string
	// CapturedTableNames returns the schema and the table that each capturing rule matches. A name
	// with wildcards is returned as "".
	CapturedTableNames() [][2]string
}

// MessageRules say how the messages of a captured table are built, and who reads them.
type MessageRules interface {
	// Key returns the columns of the Kafka message key, given the primary key's columns in order.
	// For deletes and key changes, the WAL or binlog must hold the old values of these columns.
	// Otherwise the table is rejected.
	Key(table string, primaryKey []string) []string
	// IdentifyingColumns returns the columns by which messages name a row: those of the message
	// key in their order, and then those of the default payload.
	IdentifyingColumns(table string, primaryKey []string) []string
	// QuotesBigints reports whether 64-bit integers are strings in JSON.
	QuotesBigints() bool

	// IsUnpublishedTable reports whether a table has no messages of its own, such as a join table
	// whose changes only republish the parent rows.
	IsUnpublishedTable(table string) bool
	// HasConsumers reports whether a rule of the config file captures a table. If not, only stores
	// depend on the table.
	HasConsumers(table string) bool
	// HasDelay reports whether each message of a table is republished after a delay. The delay
	// message repairs a stale read by a consumer.
	HasDelay(table string) bool
	// SendsTruncates reports whether a TRUNCATE of a table is published.
	SendsTruncates(table string) bool
	// NoticePolicy returns what a table's rule asks for after a routine loss of rows.
	NoticePolicy(table string) NoticePolicy
}

// ResendRules say when unchanged rows are republished: by a periodic backfill (`refresh`), or when
// a change of another table touches them.
type ResendRules interface {
	// RepublishesUnchangedRows reports whether either applies to a table. The table is then queried
	// even if the pipeline has `backfill: off`.
	RepublishesUnchangedRows(table string) bool
	// PeriodicBackfillInterval returns how often all rows of a table are republished, or 0.
	PeriodicBackfillInterval(table string) time.Duration

	// ColumnsReferencingParents returns the columns of a captured table that reference the rows
	// that it touches. If the WAL or binlog may lack their old values, the source sets
	// Table.LacksOld.
	ColumnsReferencingParents(table string) []string
	// ColumnsNeedingOldValue returns the columns that a table's touches name under `changed`.
	ColumnsNeedingOldValue(table string) []string
	// TouchWhereClauses returns the conditions that select a table's touched rows, with NULL in
	// place of the changed row's values.
	TouchWhereClauses(table string) []string
}

// StoreNeeds are the tables and columns that are captured to track the dependencies of stores.
type StoreNeeds interface {
	// ColumnsReadByStores returns those of a captured table's columns that the queries of stores
	// read. These columns are optional: it is never an error if one is missing from the WAL or
	// binlog, or cannot be decoded.
	ColumnsReadByStores(table string, columns []string) []string
	// IsCapturedOnlyForStores reports whether a table is captured only for the dependencies of
	// stores. Missed changes of such a table need no backfill, so they never stop a pipeline.
	IsCapturedOnlyForStores(table string) bool
	// IsNoLongerNeededByStores reports whether a table was captured only because the query of a
	// store read it, and no such query does any more.
	IsNoLongerNeededByStores(table string) bool
}

// TopicClaims keep two tables from sharing a Kafka topic by accident.
type TopicClaims interface {
	// ClaimTopic reserves a table's topic. It fails if another table owns the topic.
	ClaimTopic(table string) error
	// ReleaseTopic frees the topic of a dropped table for other tables.
	ReleaseTopic(table string)
	// TablesWithUnusableTopic returns an error for each table whose topic is invalid, or taken by
	// an earlier table in the list. It reserves nothing.
	TablesWithUnusableTopic(tables []string) map[string]error
}

// NoticePolicy is the value of a rule's key notices.
type NoticePolicy int

// The values of NoticePolicy.
const (
	RepairRoutinely NoticePolicy = iota // record a routine Gap
	ShowNotices
	ResendOnNotice // record a routine Gap, whose repair waits for no turn
	OmitNotices
)

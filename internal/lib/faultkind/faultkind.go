// Package faultkind declares the kinds of a kafkasync.Fault. A fault needs one if the program acts
// on it, or if a visitor without a token should learn of it. The API shows the kinds, so none may
// be renamed.
package faultkind

import "github.com/kafkasync/kafkasync"

// The faults of a node.
const (
	NodeSilent         kafkasync.FaultKind = "node-silent"
	NodeRefused        kafkasync.FaultKind = "node-refused" // for its token or its release
	NodeNotJoined      kafkasync.FaultKind = "node-not-joined"
	NodeRestarts       kafkasync.FaultKind = "node-restarts"
	NodeStuck          kafkasync.FaultKind = "node-stuck"
	NodeHasTwoTokens   kafkasync.FaultKind = "node-has-two-tokens"
	ConfigLacksTables  kafkasync.FaultKind = "config-lacks-tables"
	ConfigHasMoreNodes kafkasync.FaultKind = "config-has-more-nodes"
	DiskFull           kafkasync.FaultKind = "disk-full"
	NoDescriptors      kafkasync.FaultKind = "no-descriptors"
)

// The faults of the cluster.
const (
	NoLeader       kafkasync.FaultKind = "no-leader"
	PartlyUpgraded kafkasync.FaultKind = "partly-upgraded"
)

// The faults of a connection.
const (
	KafkaUnreachable    kafkasync.FaultKind = "kafka-unreachable"
	KafkaLogin          kafkasync.FaultKind = "kafka-login"
	KafkaMoved          kafkasync.FaultKind = "kafka-moved"
	DatabaseUnreachable kafkasync.FaultKind = "database-unreachable"
	DatabaseLogin       kafkasync.FaultKind = "database-login"
	TargetUnreachable   kafkasync.FaultKind = "target-unreachable"
	Pooler              kafkasync.FaultKind = "pooler"
)

// The faults of a pipeline.
const (
	Paused  kafkasync.FaultKind = "paused"
	Removed kafkasync.FaultKind = "removed"
	Dropped kafkasync.FaultKind = "dropped"
	// NeedsRecovery is for a pipeline that only 'kafkasync recover' can resume.
	NeedsRecovery kafkasync.FaultKind = "needs-recovery"
	// AwaitsResume is for a pipeline that stays stopped when its cause is gone.
	AwaitsResume kafkasync.FaultKind = "awaits-resume"
	// NameTaken and TopicTaken wait for 'kafkasync adopt', or for another config file.
	NameTaken  kafkasync.FaultKind = "name-taken"
	TopicTaken kafkasync.FaultKind = "topic-taken"
	// UnlimitedWAL is for a slot that retains much WAL on a server that sets no limit.
	UnlimitedWAL kafkasync.FaultKind = "unlimited-wal"
)

// The faults of a table. 'check' and the status list the tables with one kind of fault together, so
// each headline that names a table needs a kind of its own.
const (
	// NoKey is for a table without a primary key, whose rule names no key either.
	NoKey kafkasync.FaultKind = "no-key"

	NoUniqueIndex     kafkasync.FaultKind = "no-unique-index"
	IndexNotIdentity  kafkasync.FaultKind = "index-not-identity"
	NoPartitionKey    kafkasync.FaultKind = "no-partition-key"
	NoIdentity        kafkasync.FaultKind = "no-replica-identity"
	NarrowIdentity    kafkasync.FaultKind = "narrow-replica-identity"
	UpdatesFail       kafkasync.FaultKind = "updates-fail"
	Unlogged          kafkasync.FaultKind = "unlogged"
	Distributed       kafkasync.FaultKind = "distributed"
	Hypertable        kafkasync.FaultKind = "hypertable"
	NotInPublication  kafkasync.FaultKind = "not-in-publication"
	Excluded          kafkasync.FaultKind = "excluded"
	FilteredRows      kafkasync.FaultKind = "filtered-rows"
	FilteredColumns   kafkasync.FaultKind = "filtered-columns"
	GeneratedColumns  kafkasync.FaultKind = "generated-columns"
	MissingColumn     kafkasync.FaultKind = "missing-column"
	UnreadableColumn  kafkasync.FaultKind = "unreadable-column"
	UnknownColumns    kafkasync.FaultKind = "unknown-columns"
	HiddenColumns     kafkasync.FaultKind = "hidden-columns"
	UnloggedOldValues kafkasync.FaultKind = "unlogged-old-values"
	TableDenied       kafkasync.FaultKind = "table-denied"
)

// The faults of a topic, which 'check' lists together likewise.
const (
	TopicMissing kafkasync.FaultKind = "topic-missing"
	TopicDenied  kafkasync.FaultKind = "topic-denied"
	TopicRefused kafkasync.FaultKind = "topic-refused"
)

// The faults of a store.
const (
	View          kafkasync.FaultKind = "view"           // a store's table is a view
	InvalidQuery  kafkasync.FaultKind = "invalid-query"  // the database refuses a store's query
	AwaitsReindex kafkasync.FaultKind = "awaits-reindex" // the running reindex will end it
)

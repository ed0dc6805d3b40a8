package condition

import (
	"cmp"
	"slices"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
)

// A visitor is a request without a token. Even kafkasync's own sentences can quote a key, a row
// filter or an address, and nothing tells that afterwards. So the kind decides what a visitor reads:
// the headline and the fix of a kind that fills them only with names, counts and times, or else
// constant ones. A visitor gets no details.

const orReadLog = "\nor run 'kafkasync check', and read the node's log"

// FixNeedsToken replaces a fix that a visitor may not see. A node without any token says
// FixNeedsNewToken instead.
const (
	FixNeedsToken    = "to see the cause and its fix, use http.token" + orReadLog
	FixNeedsNewToken = "to see the cause and its fix, add http.token to the config file, and restart the node" + orReadLog
)

// ForVisitor returns the text that a visitor may see.
func (c *Condition) ForVisitor() Text {
	if hasPublicSentences(c.Kind) && !c.Opaque {
		return c.withoutDetails()
	}

	if c.IsOfTenants() && !c.Opaque { // their fixes come from each tenant's error
		return Text{What: c.What, Risk: c.Risk, Fix: FixNeedsToken, Redacted: true}
	}

	headline, hasOwn := headlineOfKind(c.Kind)
	if public, known := c.textForVisitor(); known && !hasOwn {
		return public
	}
	return Text{What: headline, Fix: FixNeedsToken, Redacted: true}
}

// FaultForVisitor returns what a visitor may see of a fault, or nil if its kind does not say.
func FaultForVisitor(f *kafkasync.Fault) *kafkasync.Fault {
	public, known := new(TextOf(f)).textForVisitor()
	if !known {
		return nil
	}
	return public.Fault().WithKind(f.Kind)
}

// textForVisitor goes by the kind of the fault that the text describes.
func (t *Text) textForVisitor() (public Text, known bool) {
	if faultHasPublicSentences(t.Reason) && !t.Opaque && !t.Step {
		return t.withoutDetails(), true
	}

	what, fix := sentencesOfFault(t.Reason)
	return Text{Reason: t.Reason, What: what, Fix: cmp.Or(fix, FixNeedsToken), Redacted: true}, what != ""
}

func (t *Text) withoutDetails() Text {
	public := Text{What: t.What, Risk: t.Risk, Redacted: t.Details() != ""}.WithFix(t.FixSteps())
	if faultHasPublicSentences(t.Reason) {
		public.Reason = t.Reason
	}
	return public
}

func hasPublicSentences(kind Kind) bool {
	return slices.Contains([]Kind{
		Paused, NoProcess, Removed, InvalidConfig, ConfigsDiffer,
		Rejected, Damage, Differs, Drift, HeldDeletes, Lag, Throttled,
		NotStarted, NoTables, LostDelays, UnusedTopics,
		Idle, Expired, DeadLetters, LettersUnread, Denied, Unchecked,
	}, kind)
}

func faultHasPublicSentences(kind kafkasync.FaultKind) bool {
	return slices.Contains([]kafkasync.FaultKind{
		faultkind.NodeRefused, faultkind.NodeNotJoined, faultkind.NodeRestarts, faultkind.NodeStuck,
		faultkind.NodeHasTwoTokens, faultkind.PartlyUpgraded,
		faultkind.Paused, faultkind.Removed, faultkind.Dropped,
	}, kind)
}

// headlineOfKind returns the constant headline of a kind, and whether that says more than the kind
// of the fault behind it.
func headlineOfKind(kind Kind) (headline string, hasOwn bool) {
	headline, hasOwn = map[Kind]string{
		QueryFails:         "the query fails",
		PreviousQueryFails: "the previous query fails",
		EmbeddingFails:     "the embedding provider fails",
		Mismatch:           "the target table does not fit the query",
		PipelineWaits:      "its pipeline is waiting, so no changes reach the store",
		PipelineStopped:    "its pipeline is stopped or paused, so no changes reach the store",
		DataLost:           "the target has lost the store's documents",
		Moved:              "the previous index is not updated while the new index is loading",
		FailingTenants:     "the query fails for some tenants",
		UncapturedTenants:  "the pipeline cannot capture the tables of some tenants",

		ForeignTarget: "the target belongs to somebody else",
		AliasTaken:    "the store's alias points to another index",
		HeldQuery:     "the changed query would lose many documents, and needs an approval",
		HeldSwitch:    "the switch to the new index needs an approval",
		HeldSweep:     "a resent table would delete many documents, which needs an approval",

		FurtherAliasTaken: "a further alias of the store points to another index",
		QueryWarning:      "its query may make documents wrong, late or expensive",
		TargetWarning:     "its target may make documents wrong or late",
		ReplicaFails:      "the read replica cannot be used",
		EmbeddingCost:     "its embeddings may be expensive",
		OldIndex:          "an old index cannot be deleted",
		HandedOver:        "a process has handed its work to the other processes",
		Overlap:           "its target overlaps with that of another store",
		PendingConfig:     "a change to the config file is not in effect",
		Unstable:          "a field has a different value each time the query runs",
		MissedDeletes:     "the stream may lack entries for deleted rows",
		Untracked:         "the pipeline does not track the joined tables of the store's query yet",

		// The title of these says all that is public.
		Uncaptured:    "",
		RefusedSchema: "",
		Gap:           "",
	}[kind]

	switch {
	case hasOwn:
		return headline, true
	case kind == Warning:
		return "there is a warning about its database or its topics", false
	}
	return "an error has occurred", false
}

// sentencesOfFault returns the constant headline and fix of a kind of fault. Either may be "".
func sentencesOfFault(kind kafkasync.FaultKind) (what, fix string) {
	sentences := map[kafkasync.FaultKind][2]string{
		faultkind.NodeSilent:         {pronoun + "does not respond", "start the node; if the node is running, check why it is unreachable"},
		faultkind.ConfigLacksTables:  {"the node's config file omits tables that the cluster captures"},
		faultkind.ConfigHasMoreNodes: {"the node's config file lists nodes that the cluster does not include"},
		faultkind.DiskFull:           {"the disk of its data_dir is full", "free space on that disk, or enlarge it"},
		faultkind.NoDescriptors:      {"the process has run out of file descriptors"},
		faultkind.NoLeader:           {"no leader responds", "start or reconnect a majority of the nodes"},

		kafkasync.KindUnreachable:     {"a server cannot be reached"},
		faultkind.KafkaUnreachable:    {"Kafka is unreachable", "start Kafka, or allow the connection through the firewall"},
		faultkind.KafkaLogin:          {"Kafka rejects the credentials"},
		faultkind.KafkaMoved:          {"kafka.brokers has led to another Kafka cluster"},
		faultkind.DatabaseUnreachable: {"the database cannot be reached"},
		faultkind.DatabaseLogin:       {"the database rejects the login"},
		faultkind.TargetUnreachable:   {"its target does not respond", "start the target; if it is running, check its load, and the store's url in the config file"},
		faultkind.Pooler:              {"a connection pooler is in front of the database"},

		faultkind.NeedsRecovery: {"some changes cannot be read from the WAL or binlog"},
		faultkind.AwaitsResume:  {"an error needs an operator's decision"},
		faultkind.NameTaken:     {"another installation owns the config file's name"},
		faultkind.TopicTaken:    {"a topic has another writer's records"},
		faultkind.UnlimitedWAL:  {"Postgres retains much WAL, without a limit", "set max_slot_wal_keep_size"},
		faultkind.View:          {"the store's table is a view"},
		faultkind.InvalidQuery:  {"the query fails"},
		faultkind.AwaitsReindex: {"the running reindex has to finish first"},

		faultkind.NoKey:             {"a table has no primary key"},
		faultkind.NoUniqueIndex:     {"a table has neither a primary key nor a unique index"},
		faultkind.IndexNotIdentity:  {"a table's unique index is not its replica identity"},
		faultkind.NoPartitionKey:    {"a partitioned table has no primary key"},
		faultkind.NoIdentity:        {"a table has no usable replica identity"},
		faultkind.NarrowIdentity:    {"a table's replica identity lacks columns"},
		faultkind.UpdatesFail:       {"the application's UPDATE and DELETE fail on a published table"},
		faultkind.Unlogged:          {"a table is unlogged"},
		faultkind.Distributed:       {"a table is a Citus table"},
		faultkind.Hypertable:        {"a table is a TimescaleDB hypertable"},
		faultkind.NotInPublication:  {"the role may not add a table to the publication"},
		faultkind.Excluded:          {"the publication excludes a table"},
		faultkind.FilteredRows:      {"the publication omits rows of a table"},
		faultkind.FilteredColumns:   {"the publication omits columns of a table"},
		faultkind.GeneratedColumns:  {"the WAL lacks generated columns of a table"},
		faultkind.MissingColumn:     {"a table lacks a column that its rule names"},
		faultkind.UnreadableColumn:  {"a column cannot be read from the binlog"},
		faultkind.UnknownColumns:    {"the binlog does not describe the columns of a table"},
		faultkind.HiddenColumns:     {"the database user lacks privileges on some columns of a table"},
		faultkind.UnloggedOldValues: {"the database does not log the old values of a tracked column"},
		faultkind.TableDenied:       {"the database user may not read a table"},

		faultkind.TopicMissing: {"a topic does not exist"},
		faultkind.TopicDenied:  {"Kafka denies the access to a topic"},
		faultkind.TopicRefused: {"Kafka refuses to create a topic"},
	}[kind]
	return sentences[0], sentences[1]
}

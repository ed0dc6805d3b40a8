package web

import (
	"reflect"
	"slices"
	"strings"
	"sync"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source"
)

// allowList says what a request without a token may see: names, states, positions, counts, lags and
// times. Never list a text that can be built from an error, a query or a row. Even our own sentence
// may quote one, and nothing tells that afterwards. The kinds of conditions and faults decide about
// their texts: see condition.Condition.ForVisitor.
type allowList struct {
	// fields has the public fields of each struct. A field that holds structs needs no entry,
	// because their own fields decide.
	fields map[reflect.Type][]string
	// constants are public in any field. They are sentences that programs compare, like states.
	constants []string
	// The sentences of these kinds consist only of names, counts and times.
	events []api.EventKind

	hasToken bool // the node has one with which a visitor could see more

	rules sync.Map // the results of fieldsOf
}

func newAllowList(hasToken bool) *allowList {
	l := &allowList{
		hasToken:  hasToken,
		fields:    map[reflect.Type][]string{},
		constants: []string{source.CauseInitialSnapshot, record.PassForLostMessages.Reason()},
		events:    []api.EventKind{api.EventLeader, api.EventNode, api.EventBackfill, api.EventReload},
	}

	l.allowCluster()
	l.allowPipelines()
	l.allowStores()
	return l
}

func (l *allowList) allow(owner any, fields string) {
	l.fields[reflect.TypeOf(owner)] = strings.Fields(fields)
}

// fieldRule says how an exported field of a struct is copied.
type fieldRule struct {
	index   int
	listed  bool
	isWhole bool // all of its value is public
}

// fieldsOf returns the rules for a struct. It keeps them, because a status can have an entry for
// each of tens of thousands of tables.
func (l *allowList) fieldsOf(owner reflect.Type) []fieldRule {
	if known, ok := l.rules.Load(owner); ok {
		return known.([]fieldRule)
	}

	var rules []fieldRule
	for i := range owner.NumField() {
		if field := owner.Field(i); field.IsExported() {
			listed := slices.Contains(l.fields[owner], field.Name)
			rules = append(rules, fieldRule{index: i, listed: listed, isWhole: listed && isPlain(field.Type)})
		}
	}

	l.rules.Store(owner, rules)
	return rules
}

// isPlain reports whether a type can hold no struct, whose own fields would decide.
func isPlain(t reflect.Type) bool {
	switch t.Kind() {
	case reflect.Struct, reflect.Interface:
		return false
	case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
		return isPlain(t.Elem())
	default:
		return true
	}
}

func (l *allowList) allowCluster() {
	l.allow(api.Status{}, "ConsumersKnown")
	l.allow(api.Cluster{}, "ID Leader")
	l.allow(api.Node{}, "ID Role Lag Reachable")
	l.allow(api.Condition{}, "Part Names Title Example Affects Tables Stores")
	l.allow(api.Problem{}, "ID Since")
	l.allow(api.UnconfirmedProblem{}, "ID Since ForVisitors")
	l.allow(api.Event{}, "Time Kind Pipeline Store OtherStores")

	l.allow(api.Consumer{}, "Group Running Lag LagSeconds LagDenied IdleSeconds IdleSince CatchUpSeconds Rebuild")
	l.allow(api.StalledMessage{}, "Topic Partition Offset Failing")
	l.allow(api.DeadLetters{}, "Topic Open More Since Reading NodesDenied ConsumerDenied DeleteDenied")
	l.allow(api.ConsumerTopic{}, "Topic Lag IgnoresSweeps RebuildRows")
	l.allow(api.ExpiredConsumer{}, "Group Since Returned Cause Topics Rebuilding RebuildFailed")
	l.allow(api.UncheckedConsumers{}, "Since Groups Denied Unremembered")
}

func (l *allowList) allowPipelines() {
	l.allow(api.Pipeline{}, `Name State Holder Epoch Position Slot PausedSince Removed
		LagBytes LagSeconds ReplicaLagSeconds CatchUpSeconds MessagesPerSecond ChangesPerSecond
		Tables TableCounts Topics TouchesOnly`)
	l.allow(api.UncapturedTable{}, "Table RulesOnly")
	l.allow(api.Transaction{}, "Rows Committed")
	l.allow(api.Cascades{}, "Followed Missed RowsRead Views OldestViewSeconds")
	l.allow(api.Throttle{}, "Since")
	l.allow(api.Delay{}, "Topic DelayMS Waiting NextDue LateSeconds Lost Deserted Acknowledged")

	l.allow(api.Gap{}, "Pipeline Table From To Kind Closing Turn Count")
	l.allow(api.Turn{}, "Since NotBefore Unread")
	l.allow(api.Notice{}, "Pipeline Table Since Count")
	l.allow(api.Repair{}, "Pipeline Table From To Rows Began Ended State Count")
	l.allow(api.Backfill{}, `ID Pipeline Table For Rate Why State Rows Total Began Ended FirstFill Count
		IDs RowsPerSecond AwaitsPipeline Withheld`)
	l.allow(api.WithheldDeletes{}, "ID Kind Pipeline Store Tables Condition Deletes Of Why")
	l.allow(api.RecentStage{}, "Rows Done")
}

func (l *allowList) allowStores() {
	l.allow(api.Store{}, `Name Pipeline Table Kind Target Generation State Updates Removed WriteOnly
		Processes Documents MoreRejected DroppedLogLines WritesPerSecond WaitingFor
		LagSeconds StaleSeconds StaleBoundSeconds StaleStage UncheckedSeconds LoadedAt DamagedAt PausedSince`)
	l.allow(condition.Condition{}, "Kind Subject Effect Generation Next Tenants Since")
	l.allow(condition.Loss{}, "Deletes Of")
	l.allow(api.StoreLoadProgress{}, "Documents Total Since Repair")
	l.allow(api.CatchUp{}, "Done Total SecondsLeft Unsent")
	l.allow(api.StoreTenants{}, "Count Failing Uncaptured")

	l.allow(api.StoreTable{}, "Name Mode DelaySeconds Updates")
	l.allow(source.Advice{}, "Kind")
	l.allow(api.DeferredRows{}, "Rows Column StaleSeconds Large Unsent")

	l.allow(api.Reconciliation{}, "AgeSeconds DurationSeconds WorkSeconds Checked Written Deleted Unstable HeldDeletes HeldTenants")
	l.allow(api.Drift{}, "Documents AgeSeconds Recent Unrepaired")
	l.allow(api.Damage{}, "Since Missing Sampled State RepairAt")
	l.allow(api.SpotChecks{}, "AgeSeconds Sampled Inconclusive DamageFound")
	l.allow(record.Verification{}, "ID Automatic Repair Began Ended Superseded Omitted MaxDeletes")
	l.allow(record.Rejection{}, "Failing")
	l.allow(record.Counts{}, "Checked Missing Different Extra Repaired")

	l.allow(api.StoreCost{}, "RecentSeconds")
	l.allow(record.Cost{}, "Changes Lookups Loads Passes Target Replica")
	l.allow(record.ReplicaUse{}, "WaitSeconds")
	l.allow(api.Embeddings{}, "Pending")
	l.allow(record.EmbedCounts{}, "Tokens Embedded Reused Cut")
}

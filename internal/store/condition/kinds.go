package condition

// Kind names a kind of condition. Kinds are stored, and programs read them, so none may be renamed.
type Kind string

// The kinds that a store process reports.
const (
	Fails              Kind = "fails" // any error without a kind of its own
	QueryFails         Kind = "query-fails"
	PreviousQueryFails Kind = "previous-query-fails"
	EmbeddingFails     Kind = "embedding-fails"
	Mismatch           Kind = "mismatch"

	ForeignTarget Kind = "foreign-target"
	HeldQuery     Kind = "held-query"
	HeldSwitch    Kind = "held-switch"
	AliasTaken    Kind = "alias-taken"

	FurtherAliasTaken Kind = "further-alias-taken"
	QueryWarning      Kind = "query-warning"
	TargetWarning     Kind = "target-warning"
	ReplicaFails      Kind = "replica-fails"
	EmbeddingCost     Kind = "embedding-cost"
	OldIndex          Kind = "old-index"
	HandedOver        Kind = "handed-over"
	Overlap           Kind = "overlap"
	PendingConfig     Kind = "pending-config"
)

// The kinds that the leader finds.
const (
	Paused          Kind = "paused"
	NoProcess       Kind = "no-process"
	Removed         Kind = "removed"
	InvalidConfig   Kind = "invalid-config"
	PipelineWaits   Kind = "pipeline-waits"
	PipelineStopped Kind = "pipeline-stopped"
	DataLost        Kind = "data-lost"
	Moved           Kind = "moved"

	HeldSweep   Kind = "held-sweep"
	HeldDeletes Kind = "held-deletes"

	Rejected          Kind = "rejected"
	Damage            Kind = "damage"
	FailingTenants    Kind = "failing-tenants"
	UncapturedTenants Kind = "uncaptured-tenants"

	Lag           Kind = "lag"
	Throttled     Kind = "throttled"
	Differs       Kind = "differs"
	Drift         Kind = "drift"
	Unstable      Kind = "unstable"
	MissedDeletes Kind = "missed-deletes"
	Untracked     Kind = "untracked"
	ConfigsDiffer Kind = "configs-differ"
)

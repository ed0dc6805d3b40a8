package record

// Phase says how far a generation's documents can be trusted. It is derived, and never stored.
type Phase int

// The phases of a generation. If several apply, the first one counts.
const (
	// Resuming: the embedded broker has restarted cleanly, and the offsets are not reset yet.
	Resuming Phase = iota
	// Recovering: the embedded broker has lost messages, and the offsets are not reset yet, or
	// all rows are being resent.
	Recovering
	Lost      // the generation has lost data, and a reindex must replace it
	Loading   // Kafka does not have all rows yet
	Repairing // a pass makes up for the messages that the embedded broker has lost
	Following // the messages in Kafka are enough to make the documents current
)

// Phase returns the generation's phase. A nil generation is Loading.
func (gen *Generation) Phase() Phase {
	switch {
	case gen == nil:
		return Loading
	case gen.Resending && gen.Resuming && !gen.Passes.Repair:
		return Resuming
	case gen.Resending:
		return Recovering
	case gen.HasLostData():
		return Lost
	case gen.Stage != Sent:
		return Loading
	case gen.Passes.Repair:
		return Repairing
	}
	return Following
}

// AllowsPasses reports whether the generation may be compared with the query.
func (p Phase) AllowsPasses() bool { return p == Repairing || p == Following }

// IsSettled reports whether nothing in the record explains a document that differs from the query.
func (r *Record) IsSettled() bool {
	return r.IsSettledApartFromTenants() && r.Live.Passes.Regular == "" && r.Live.Passes.Requested == nil
}

// IsSettledApartFromTenants is IsSettled for the documents outside TenantsAwaitingPass.
func (r *Record) IsSettledApartFromTenants() bool {
	gen := r.Live
	if gen.Phase() != Following || r.Next != nil || gen.MoreRejected || gen.Damage.IsOpen() || gen.HasUnhandledSchemaChange() {
		return false
	}

	p := &gen.Passes
	return (p.Regular == "" || p.RegularOnly != nil) && (p.Requested == nil || p.Requested.Only != nil)
}

// Pace names the budget that throttles a pass.
type Pace int

// The budgets of passes.
const (
	PaceBackground Pace = iota // the pipeline's background_share
	PaceStore                  // the store's reconcile_share
	PaceWait                   // full speed, up to a limit for the pipeline's 'store wait' calls
	PaceRepair                 // the pipeline's backfill_rate
	PaceScan                   // pace.ScanShare, for this pass alone
	PaceFull                   // no limit
)

// Policy says how a pass runs. It follows from why the pass was started:
//
//   - A requested pass follows a change that has no message, such as DDL.
//   - Regular passes repeat while the query's result can change without any message, as with now().
//   - Background passes are a routine check every 1 to 10 minutes. After one has repaired stale
//     documents, they run as fast as the others for an hour.
//   - A repair pass follows an unclean restart. It runs at the pace of a load, and so does any pass
//     that missing or rejected documents wait for.
//   - A verification runs weekly, or for 'store verify'. It runs beside the other passes, and has
//     its own place in the record, so neither waits for the other.
type Policy struct {
	Pace Pace
	// Routine is set if no difference is expected. The pass reports one as drift, and leaves alone
	// what other programs have written.
	Routine bool
	// AwaitsWrites is set if no later pass is due that would repair a stale write in flight.
	AwaitsWrites bool
	// AwaitsReplica is set if the pass waits for a lagging read replica, and spares the primary.
	AwaitsReplica bool

	// Verifies is set if the pass counts the differences, also those of rejected documents and of
	// other programs. It counts and repairs only those that no change in flight explains.
	Verifies bool
	// ReadOnly is set if the pass writes nothing.
	ReadOnly bool
	// Approved is set if an operator has ordered the repairs, which lifts the delete guard.
	Approved bool
}

// Policy returns the policy of the pass that carries out a verification.
func (v *Verification) Policy() Policy {
	p := Policy{Pace: PaceFull, Verifies: true, ReadOnly: !v.Repair, Approved: v.Repair && !v.Automatic}
	if v.Automatic { // nobody waits for the result
		p.Pace = PaceScan
		p.AwaitsReplica = true
	}
	return p
}

// PolicyOf returns the current policy for a pass of gen. It may change while the pass runs.
func (a *Answer) PolicyOf(gen *Generation, pass *Pass) Policy {
	routine := pass.IsRoutineDriftCheck()
	hurried := a.IsHurried(pass.ID)
	othersWait := gen.Passes.IsSuspended(pass.Began) || gen.Passes.Regular != "" && gen.Passes.RegularOnly == nil
	p := Policy{
		Pace:          PaceStore,
		Routine:       routine,
		AwaitsWrites:  !routine && !gen.Passes.isRegular(&pass.Request),
		AwaitsReplica: routine && !hurried && !othersWait,
	}

	switch {
	case gen.Passes.Repair:
		p.Pace = PaceRepair
	case hurried:
		p.Pace = PaceWait
	case pass.Kind == PassForRejections, !routine && gen.IsRepairingDamage():
		p.Pace = PaceRepair
	case p.AwaitsReplica && !gen.RepairedStaleDocsRecently(a.Now):
		p.Pace = PaceBackground
	}
	return p
}

package record

// PassKind says why a pass runs.
type PassKind string

// The kinds of passes.
const (
	// PassForChange follows the change that Request.Why names. Without one, it is a background pass.
	PassForChange     PassKind = ""
	PassForWait       PassKind = "wait"
	PassForRejections PassKind = "rejections"
	PassForOldCopies  PassKind = "old_copies"
	PassForHold       PassKind = "hold"
	PassForDamage     PassKind = "damage"
	// PassForLostMessages follows a restart of the embedded broker. The status gives the same reason
	// for the repair of a write-only target, which resends all rows.
	PassForLostMessages PassKind = "lost_messages"
)

// Reason returns the reason for a pass of this kind, for people.
func (k PassKind) Reason() string {
	return map[PassKind]string{
		PassForChange:       "",
		PassForWait:         "'kafkasync store wait' needs all changes",
		PassForRejections:   "more documents were rejected than can be retried one by one",
		PassForOldCopies:    "more documents were rejected than can be removed without the delete guard",
		PassForHold:         "the delete guard is withholding deletes",
		PassForDamage:       "spot checks have found missing documents",
		PassForLostMessages: "the embedded broker was restarted or replaced before the store had applied all messages",
	}[k]
}

// Reason returns the reason for the pass, for people; "" for a background pass.
func (r *Request) Reason() string {
	if r.Kind == PassForChange {
		return r.Why
	}
	return r.Kind.Reason()
}

// ReindexKind says why a generation is replaced, as far as the store acts on that. The text beside it
// is only for people.
type ReindexKind string

// The kinds of reindexes. Any other has the zero value.
const (
	ReindexOrdered   ReindexKind = "ordered"    // by 'store rebuild'
	ReindexAfterWipe ReindexKind = "after_wipe" // the target has lost the generation's mark
)

// OrderRebuild makes StartReindexIfNeeded replace the generation, for 'store rebuild'.
func (gen *Generation) OrderRebuild() {
	gen.Outdated = "an operator has ordered it"
	gen.OutdatedKind = ReindexOrdered
}

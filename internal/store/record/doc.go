// Package record defines the replicated state of a store, and the reports that the store's
// processes send to the leader. It does not depend on Raft, Kafka or any target.
//
// Only the leader changes a record, so any number of processes can run a store, and each process
// may crash between any two steps.
//
// # From a report to its answer
//
// Take a process that has finished a pass:
//
//  1. It sends a Report, with its progress, its conditions and an Event (report.go).
//  2. The leader applies the event to the Record (ApplyStoreEvent in record.go). Each part of the
//     event goes to the file of its subject, here pass.go.
//  3. The leader starts what is due now, such as a reindex or a repair, and saves the record.
//  4. The Answer carries the whole record back. The process reads its next work from it, by the
//     generation's Phase and the Policy of the pass (phase.go).
//
// # Reading order
//
// Read record.go, invariants.go, report.go and phase.go first. The other files have one subject
// each:
//
//   - Passes: pass.go, need.go, background.go, and resend.go for a write-only target.
//     dependencies.go and tenants.go request passes when tables or tenants change.
//   - Checks of the target: sample.go and damage.go for spot checks, drift.go, verification.go and
//     explain.go.
//   - Losses: rejection.go, loss.go for the target's data, and broker.go for the embedded broker's.
//   - What waits for an operator: guard.go and hold.go.
//   - What the status shows: reports.go, updates.go, cost.go, embedding.go and place.go.
package record

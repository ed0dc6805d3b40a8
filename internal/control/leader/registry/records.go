package registry

import (
	"context"
	"encoding/json"
	"fmt"
	"sync"

	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// Decode decodes a record as Raft stores it. "" is an empty record.
func Decode(text string) (known record.Record, err error) {
	if text == "" {
		return known, nil
	}

	if err := json.Unmarshal([]byte(text), &known); err != nil {
		return known, fmt.Errorf("decoding the saved state of a store: %w", err)
	}
	return known, nil
}

// Record returns a copy of a store's record, which is empty if the store has none.
func (r *Registry) Record(name string) (record.Record, error) {
	return Decode(r.Raft.EncodedStoreState(name))
}

// recordCache holds the decoded records, because the pipeline rereads all whenever one changes.
type recordCache struct {
	mu     sync.Mutex
	byText map[string]*record.Record
}

// SharedRecords returns the records by store. The caller must not modify them. An invalid record is
// empty, and the status shows its error.
func (r *Registry) SharedRecords() map[string]*record.Record {
	texts := r.Raft.Stores()
	byName := make(map[string]*record.Record, len(texts))
	byText := make(map[string]*record.Record, len(texts))

	r.decoded.mu.Lock()
	defer r.decoded.mu.Unlock()

	for name, text := range texts {
		known := r.decoded.byText[text]
		if known == nil {
			known = &record.Record{}
			if decoded, err := Decode(text); err == nil {
				known = &decoded
			}
		}

		byName[name] = known
		byText[text] = known
	}

	r.decoded.byText = byText
	return byName
}

// SharedRecord returns one of SharedRecords, or nil. It is cheap unless the record has changed.
func (r *Registry) SharedRecord(name string) *record.Record {
	text := r.Raft.EncodedStoreState(name)

	r.decoded.mu.Lock()
	known := r.decoded.byText[text]
	r.decoded.mu.Unlock()

	if known == nil {
		return r.SharedRecords()[name]
	}
	return known
}

// Lock keeps others from changing a store's record, until the caller unlocks it.
func (r *Registry) Lock(name string) (unlock func()) {
	r.mu.Lock()
	e := r.entryLocked(name)
	r.mu.Unlock()

	e.recordMu.Lock()
	return e.recordMu.Unlock
}

// Update applies edit to a store's record. edit may be called twice.
func (r *Registry) Update(ctx context.Context, name string, edit func(*record.Record)) error {
	defer r.Lock(name)()

	_, err := r.UpdateLocked(ctx, name, edit)
	return err
}

// UpdateLocked is Update for a caller that holds the store's Lock. It returns the changed record.
func (r *Registry) UpdateLocked(ctx context.Context, name string, edit func(*record.Record)) (known record.Record, err error) {
	edited := func(text string) (string, error) {
		if known, err = Decode(text); err != nil {
			return "", err
		}

		edit(&known)
		if known.NewestGeneration() == nil {
			return "", nil
		}

		data, err := json.Marshal(known)
		return string(data), err
	}

	// Most reports change nothing, and must not cause a Raft write.
	before := r.Raft.EncodedStoreState(name)
	if after, err := edited(before); err != nil || after == before {
		return known, err
	}

	err = r.Raft.UpdateStoreState(ctx, name, edited)
	r.changed.Broadcast() // also after an error: the change may have been stored
	r.Wake(name)
	r.reportIfNewlyInvalid(ctx, name, before, &known)
	return known, cluster.RefusalIfNoLeader(err)
}

// InvalidRecordMessage is logged for a change that breaks an invariant of a record.
const InvalidRecordMessage = "a store's state is inconsistent; please report this as a bug"

// reportIfNewlyInvalid logs the change that breaks an invariant. The change is stored anyway,
// because refusing it would stop the store.
func (r *Registry) reportIfNewlyInvalid(ctx context.Context, name, before string, after *record.Record) {
	broken := after.Validate()
	if broken == nil {
		return
	}

	if former, err := Decode(before); err == nil && former.Validate() == nil {
		r.Logger.ErrorContext(ctx, InvalidRecordMessage, "store", name, "err", broken)
	}
}

// Changed returns a channel that is closed when this node has changed a record or a throttle.
func (r *Registry) Changed() <-chan struct{} { return r.changed.Next() }

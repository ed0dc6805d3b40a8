package naming

import (
	"context"
	"encoding/json"
	"fmt"
)

// Storage keeps a pipeline's encoded record in Raft.
type Storage interface {
	Names() string
	SaveNames(ctx context.Context, encoded string) error
}

// record is what a pipeline remembers of names, beside its list of captured tables. A source
// rebuilds the entries of that list, and has none for a skipped table.
type record struct {
	// Skipped maps the new name of a skipped table to the name in its skip rule. An entry outlasts
	// the table: the log may be read again, and a restore recreates the table.
	Skipped map[string]string `json:"skipped,omitempty"`
	// IDs holds the source's id of each table that is skipped by name: see source.RenameObserver.
	IDs map[string]string `json:"ids,omitempty"`

	// Published holds the names, without their schemas, that have had a message.
	Published map[string]bool `json:"published,omitempty"`
	// Credentials holds the tables that a wildcard matches, and that seem to have one.
	Credentials map[string]credentialColumn `json:"credentials,omitempty"`
}

type credentialColumn struct {
	Column     string `json:"column"`
	IsWithheld bool   `json:"withheld,omitempty"`
}

func newRecord() record {
	return record{
		Skipped:     map[string]string{},
		IDs:         map[string]string{},
		Published:   map[string]bool{},
		Credentials: map[string]credentialColumn{},
	}
}

func decodeRecord(encoded string) (record, error) {
	r := newRecord()
	if encoded == "" {
		return r, nil
	}

	if err := json.Unmarshal([]byte(encoded), &r); err != nil {
		return r, fmt.Errorf("decoding the record of names: %w", err)
	}
	return r, nil
}

func (r *record) encode() string {
	if len(r.Skipped)+len(r.IDs)+len(r.Published)+len(r.Credentials) == 0 {
		return ""
	}

	encoded, _ := json.Marshal(r) // maps of strings always encode
	return string(encoded)
}

// Save implements pipeline.Names. A withheld table has lost messages, which only the record shows.
func (k *Keeper) Save(ctx context.Context) error {
	k.saving.Lock()
	defer k.saving.Unlock()

	k.mu.Lock()
	isUrgent := k.isUrgent
	k.mu.Unlock()

	if !isUrgent {
		return nil
	}
	return k.writeRecord(ctx)
}

// saveRecord stores the record if it has changed at all.
func (k *Keeper) saveRecord(ctx context.Context) error {
	k.saving.Lock()
	defer k.saving.Unlock()
	return k.writeRecord(ctx)
}

func (k *Keeper) writeRecord(ctx context.Context) error {
	k.mu.Lock()
	encoded := k.record.encode()
	k.isUrgent = false
	k.mu.Unlock()

	if encoded == k.cfg.Storage.Names() {
		return nil
	}

	err := k.cfg.Storage.SaveNames(ctx, encoded)
	if err == nil {
		return nil
	}

	k.mu.Lock()
	defer k.mu.Unlock()
	k.isUrgent = true
	return fmt.Errorf("storing the record of names: %w", err)
}

package dependency

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// saveInterval is the minimum time between two writes of the deferred rows to Raft.
const saveInterval = time.Second

// DeferredStorage keeps a pipeline's deferred rows in Raft.
type DeferredStorage interface {
	DeferredRows() string
	SaveDeferredRows(ctx context.Context, encoded string) error
}

// savedSet is the stored form of a deferredSet. Raft holds a list of them, as gzipped JSON.
type savedSet struct {
	lookupID

	Column  string    `json:"column,omitempty"`
	Changed time.Time `json:"changed"` // of the oldest row
	Rows    [][]byte  `json:"rows"`    // encoded by encodeRow

	// Without these, all documents of the rows are looked up again.
	First bool    `json:"first,omitempty"` // the lane is firstLane; other lanes are not stored
	Run   *cursor `json:"run,omitempty"`   // set for a run
}

// restore replaces the rows with the saved ones. The new run rereads the changes of all others.
func (d *deferredRows) restore(encoded string) error {
	saved, err := decodeSets(encoded)
	if err != nil {
		return fmt.Errorf("decoding the deferred rows: %w", err)
	}

	d.mu.Lock()
	defer d.mu.Unlock()

	d.sets = map[setID]*deferredSet{}
	d.bytes = 0
	d.unsaved = nil
	d.turns = map[setID]turns{}
	d.runs = nil
	d.nextStep = map[string]time.Time{}
	for i := range saved {
		d.restoreSet(&saved[i])
	}

	d.dirty = false
	return nil
}

func (d *deferredRows) restoreSet(s *savedSet) {
	id := setID{lookupID: s.lookupID}
	if s.Run != nil {
		id = d.newRunID(s.lookupID, largeLane)
	}
	if s.First {
		id.lane = firstLane
	}

	deferred := time.Unix(0, 0) // before any wait, also one that spans the restart
	for _, row := range s.Rows {
		restored := deferredRow{values: string(row), changed: s.Changed, deferred: deferred}
		d.addRow(id, restored, s.Column) // it fitted when it was saved
	}

	if run := d.sets[id]; run != nil && s.Run != nil {
		run.run = runState{cursor: *s.Run, started: !s.Run.isAtStart()}
	}
}

// keepSaved writes the rows to Raft as they change, and then finishes the jobs that added them.
func (d *deferredRows) keepSaved(ctx context.Context, storage DeferredStorage, q *queue) error {
	for ctx.Err() == nil {
		changed := d.changed.Next()
		sets, jobs, dirty := d.snapshot()
		if dirty {
			encoded, err := encodeSets(sets)
			if err == nil {
				err = storage.SaveDeferredRows(ctx, encoded)
			}
			if err != nil {
				return fmt.Errorf("saving the deferred rows: %w", err)
			}
		}
		q.finish(jobs...)

		if dirty {
			wait.For(ctx, saveInterval)
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
	return context.Cause(ctx)
}

// snapshot returns the rows if they have changed, and the jobs that wait for them to be saved.
func (d *deferredRows) snapshot() (sets []savedSet, jobs []*job, dirty bool) {
	d.mu.Lock()
	defer d.mu.Unlock()

	jobs = d.unsaved
	d.unsaved = nil
	if !d.dirty {
		return nil, jobs, false
	}
	d.dirty = false

	for id, s := range d.sets {
		saved := savedSet{
			lookupID: id.lookupID,
			Column:   s.column,
			Changed:  oldestChange(s.rows),
			First:    id.lane == firstLane,
		}
		if id.isRun() {
			saved.Run = new(s.run.cursor)
		}
		for _, row := range s.rows {
			saved.Rows = append(saved.Rows, []byte(row.values))
		}
		sets = append(sets, saved)
	}
	return sets, jobs, true
}

func encodeSets(sets []savedSet) (string, error) {
	if len(sets) == 0 {
		return "", nil
	}

	var encoded bytes.Buffer
	zipped := gzip.NewWriter(&encoded)
	err := errors.Join(json.NewEncoder(zipped).Encode(sets), zipped.Close())
	return encoded.String(), err
}

func decodeSets(encoded string) (sets []savedSet, _ error) {
	if encoded == "" {
		return nil, nil
	}

	unzipped, err := gzip.NewReader(strings.NewReader(encoded))
	if err != nil {
		return nil, err
	}
	err = json.NewDecoder(unzipped).Decode(&sets)
	return sets, err
}

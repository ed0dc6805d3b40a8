// Package diagnosistest completes statuses that a test has written by hand, as the leader would.
package diagnosistest

import (
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/diagnosis"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// Store returns a store with the conditions that follow from its fields, unless it has some. Its
// error and its warnings count as reported by its process.
func Store(s api.Store) *api.Store { return diagnose(s, nil) }

func diagnose(s api.Store, pipeline *api.Pipeline) *api.Store {
	if s.Conditions != nil {
		return &s
	}

	known := &record.Record{
		Live: &record.Generation{Name: s.Generation, Rejected: s.Rejected, MoreRejected: s.MoreRejected},
	}
	reported := condition.Warnings(condition.TargetWarning, "", s.Warnings...)

	switch {
	case s.PausedSince != nil:
		known.Paused = *s.PausedSince
	case s.Error != "":
		reported = append(reported, condition.Condition{Kind: condition.Fails, Effect: condition.Blocks, Text: s.Text()})
	}

	s.SetConditions(diagnosis.Conditions(&diagnosis.Facts{
		Store: &s, Record: known, Reports: record.Reports{{Conditions: reported}}, Pipeline: pipeline, Now: time.Now(),
	}))
	return &s
}

// Status returns a status with the conditions of all its parts.
func Status(s api.Status) *api.Status { return StatusAt(s, time.Now()) }

// StatusAt is like Status, at a given time.
func StatusAt(s api.Status, now time.Time) *api.Status {
	s.Stores = slices.Clone(s.Stores)
	for i := range s.Stores {
		var pipeline *api.Pipeline
		if at := slices.IndexFunc(s.Pipelines, func(p api.Pipeline) bool { return p.Name == s.Stores[i].Pipeline }); at >= 0 {
			pipeline = &s.Pipelines[at]
		}
		s.Stores[i] = *diagnose(s.Stores[i], pipeline)
	}

	if s.Conditions == nil {
		s.Conditions = diagnosis.OfCluster(&s, now)
	}
	return &s
}

package api

import (
	"slices"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// SetConditions sets a store's conditions, and the fields that follow from them.
func (s *Store) SetConditions(all condition.Set) {
	s.Conditions = all
	s.Warnings = all.Warnings()

	s.LastError = LastError{}
	if c := all.Stopper(); c != nil {
		s.State = StoreWaiting
		s.LastError = LastError{Error: c.Fault().Error(), Fault: c.Fault()}
	}
}

// TenantsWith returns the tenants that conditions of a kind concern, in any generation.
func TenantsWith(all condition.Set, kind condition.Kind) []string {
	var lists [][]string
	for i := range all {
		if all[i].Kind == kind {
			lists = append(lists, all[i].Tenants)
		}
	}
	return EmptyIfNil(slicesx.SortedSet(lists...))
}

// HasUnrepairedDocuments reports whether the last verification left wrong documents unrepaired.
// Documents that the target rejected do not count, because a repair would not fix them.
func (s *Store) HasUnrepairedDocuments() bool {
	v := s.Verification.Outstanding()
	if v == nil {
		return false
	}

	return v.Remaining() > int64(len(s.Rejected)) || slices.ContainsFunc(v.Examples, func(id string) bool {
		return !slices.ContainsFunc(s.Rejected, func(r record.Rejection) bool { return r.ID == id })
	})
}

package api

import (
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/store/condition"
)

// ShareOfTenants returns a text such as "1 of 20 tenants". A tenant can be in trouble before a
// census has counted it.
func ShareOfTenants(some, all int) string {
	return human.WithCommas(some) + " of " + human.Pluralize(max(some, all), "tenant")
}

// DescribeFailingTenants returns a text such as "1 of 20 tenants fails".
func DescribeFailingTenants(failing, all int) string {
	if failing == 1 {
		return ShareOfTenants(failing, all) + " fails"
	}
	return ShareOfTenants(failing, all) + " fail"
}

// WaitsForTenants reports whether tenants that are not updated explain the store's staleness, given
// its conditions. Their changes count as waiting for a pass, which cannot begin until they recover.
func (s *Store) WaitsForTenants(all condition.Set) bool {
	return s.StaleStage == StagePass && all.First(func(c *condition.Condition) bool {
		return c.IsOfTenants() && c.Generation == s.Generation
	}) != nil
}

// WaitsFor returns what the store's oldest commit waits for; "" if nothing waits.
func (s *Store) WaitsFor() string {
	if s.WaitsForTenants(s.Conditions) {
		return "the tenants that are not updated"
	}
	return s.StaleStage.Text()
}

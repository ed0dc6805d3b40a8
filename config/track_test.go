package config_test

import "testing"

func TestParse_ReadsTrackedColumns(t *testing.T) {
	rules := mustParse(t, withRules("{match: public.orders, track: [state, has_password, session_id]}")).Pipelines[0].Rules
	expect(t, "track", rules[0].Track, []string{"state", "has_password", "session_id"})
}

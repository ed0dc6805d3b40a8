package tier

import (
	"flag"
	"strconv"
	"testing"
)

func TestSet_SkipsTestUnlessEnvironmentSelectsItsTier(t *testing.T) {
	helper := func(t *testing.T) { SetIfUnset(t, Integration) }
	tests := []struct {
		name, list string
		short      bool
		declares   Tier // "" if only the helper declares a tier
		runs       bool
	}{
		{name: "no selection", declares: Soak, runs: true},
		{name: "short", short: true, declares: Smoke},
		{name: "short and undeclared", short: true},
		{name: "selected", list: "smoke,outage", declares: Outage, runs: true},
		{name: "not selected", list: "smoke,integration", declares: Outage},
		{name: "undeclared and selected", list: "integration", runs: true},
		{name: "undeclared and not selected", list: "smoke"},
	}
	for _, tt := range tests {
		ran := false
		t.Run(tt.name, func(t *testing.T) {
			t.Setenv(Variable, tt.list)
			setShort(t, tt.short)
			if tt.declares != "" {
				Set(t, tt.declares)
			}
			t.Run("a/subtest", func(t *testing.T) {
				helper(t)
				ran = true
			})
		})
		if ran != tt.runs {
			t.Errorf("%s: got ran=%t, want %t", tt.name, ran, tt.runs)
		}
	}
}

func setShort(t *testing.T, short bool) {
	set := func(short bool) {
		if err := flag.Set("test.short", strconv.FormatBool(short)); err != nil {
			t.Fatal(err)
		}
	}
	before := testing.Short()
	set(short)
	t.Cleanup(func() { set(before) })
}

func TestIsTierSelected_RejectsUnknownTier(t *testing.T) {
	for _, list := range []string{"outages", "smoke, outage", "smoke,"} {
		if _, err := isTierSelected(list, Smoke); err == nil {
			t.Errorf("%q: got no error, want one", list)
		}
	}
}

package record_test

import (
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source"
)

func TestRecord_NamesBrokenInvariant(t *testing.T) {
	for want, edit := range map[string]func(*record.Generation){
		"the live generation has all rows":     func(gen *record.Generation) { gen.Stage = record.Created },
		"resuming is the first step":           func(gen *record.Generation) { gen.Resuming = true },
		"lost messages have a pass":            func(gen *record.Generation) { gen.Passes.Repair = true },
		"failing tenants are known and sorted": func(gen *record.Generation) { gen.Tenants.Failing = []string{"a"} },
		"a requested repair has a pass": func(gen *record.Generation) {
			gen.RequestPass("DDL", source.Commit{}, source.ScopeOf("a", false))
			gen.Damage = record.Damage{
				Count:     1,
				Since:     noon,
				Found:     noon,
				Requested: noon,
				Worst:     record.Finding{Missing: 3},
			}
		},
	} {
		r := newTenantRecord()
		if err := r.Validate(); err != nil {
			t.Fatal(err)
		}

		edit(r.Live)
		if err := r.Validate(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error that says %q", err, want)
		}
	}
}

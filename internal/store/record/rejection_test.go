package record

import (
	"fmt"
	"testing"
	"time"
)

func TestHasManyRejections_ToleratesOnlyCountedProportion(t *testing.T) {
	counted := func(n int64) Event { return Event{MoreRejected: true, Unlisted: n} }
	uncounted := Event{MoreRejected: true}

	for name, test := range map[string]struct {
		events    []Event
		documents int64
		want      bool
	}{
		"all are listed":            {nil, 100, false},
		"one in a thousand":         {[]Event{counted(400), counted(500)}, 1_000_000, false},
		"one more":                  {[]Event{counted(400), counted(501)}, 1_000_000, true},
		"a small store":             {[]Event{counted(1)}, 5000, true},
		"the count has ended":       {[]Event{counted(maxCountedRejections + 1)}, 1e9, true},
		"uncounted ones first":      {[]Event{uncounted, counted(1)}, 1_000_000, true},
		"uncounted ones later":      {[]Event{counted(1), uncounted, counted(1)}, 1_000_000, true},
		"two writers fill the list": {[]Event{{Rejected: []Rejection{{ID: "late"}}}}, 1_000_000, false},
	} {
		gen := &Generation{}
		for i := range MaxListedRejections {
			gen.Rejected = append(gen.Rejected, Rejection{ID: fmt.Sprint(i)})
		}
		for _, e := range test.events {
			gen.updateRejectedDocuments(&e, time.Now())
		}

		if got := gen.HasManyRejections(test.documents); got != test.want || gen.MoreRejected != (test.events != nil) {
			t.Errorf("%s: got %t, and more than are listed: %t, want %t", name, got, gen.MoreRejected, test.want)
		}
	}
}

package record

import (
	"slices"
	"testing"
	"time"
)

// repairsAfter plays findings at the given seconds, with passes that take no time. It returns the
// seconds at which passes ran, and the last one at which the damage was open.
func repairsAfter(findings []int, ephemeral bool) (passes []int, openUntil int) {
	start := time.Date(2026, 11, 21, 10, 30, 0, 0, time.UTC)
	r := &Record{Served: &Generation{Name: "fill", Stage: Sent}}

	for second := range slices.Max(findings) + 300 {
		now := start.Add(time.Duration(second) * time.Second)
		if slices.Contains(findings, second) {
			r.ApplyStoreEvent(&Event{Generation: "fill", Damage: &Finding{Missing: 3, Sampled: SampleSize}}, now)
		}

		r.RepairDamage(now, ephemeral)
		if r.Served.Damage.IsOpen() {
			openUntil = second
		}

		if p := &r.Served.Passes; p.Requested != nil {
			id := p.CurrentOrNextRunID()
			p.Apply(&ReconciliationEvent{ID: id}, now)
			p.Apply(&ReconciliationEvent{ID: id, Progress: &PassProgress{}, Ended: true}, now)
			passes = append(passes, second)
		}
	}
	return passes, openUntil
}

func TestDamage_EndsWithPassAfterDeletionHasStopped(t *testing.T) {
	for name, test := range map[string]struct {
		findings, want []int
		ephemeral      bool
	}{
		"one deletion":       {findings: []int{0}, want: []int{0}},
		"a slow deletion":    {findings: []int{0, 10, 20}, want: []int{0, 15, 45, 80}},
		"returning damage":   {findings: []int{0, 70, 140, 210, 280, 350}, want: []int{0, 70, 140, 210, 330, 570}},
		"after a quiet hour": {findings: []int{0, 10, 4000, 4005}, want: []int{0, 15, 70, 4000, 4015, 4065}},
		"an ephemeral run":   {findings: []int{0, 5, 10}, want: []int{0, 5, 10}, ephemeral: true},
	} {
		got, openUntil := repairsAfter(test.findings, test.ephemeral)
		if !slices.Equal(got, test.want) || openUntil != slices.Max(test.want) {
			t.Errorf("%s: got passes at %v s and damage until %d s, want passes at %v s, and damage until the last", name, got, openUntil, test.want)
		}
	}
}

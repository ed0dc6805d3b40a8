package raftstate

import "testing"

func TestGrants_SeriesEndsAtAnotherNodesLease(t *testing.T) {
	var g grants

	for _, step := range []struct {
		pipeline    string
		epoch, want uint64
	}{
		{"shop", 1, 1},
		{"shop", 2, 1},
		{"blog", 3, 3},
		{"shop", 3, 1},
		{"shop", 5, 5},
		{"shop", 6, 5},
	} {
		if got := g.add(step.pipeline, step.epoch); got != step.want {
			t.Errorf("epoch %d of %s: got a series since %d, want %d", step.epoch, step.pipeline, got, step.want)
		}
	}
}

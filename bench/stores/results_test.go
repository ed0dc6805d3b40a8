package stores

import (
	"testing"
)

func TestStoresReport_ComputesRatiosFromSamplesOfSameRound(t *testing.T) {
	got := formatTable("", indexerRows(), []column{
		{
			"ours",
			[]values{{loadRate: 100, storeMemory: 7}, {loadRate: 900, storeMemory: 9}, {loadRate: 200, storeMemory: 8}},
		},
		{"limit", []values{{loadRate: 200}, {loadRate: 1000}, {loadRate: 800}}},
	}, true)

	want := "\n\n\n| | ours | limit |\n|---|---|---|\n| " + loadRate + " | 200 | 800 (0.50) |\n" +
		"| " + storeMemory + " | 8 | |\n"
	if got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

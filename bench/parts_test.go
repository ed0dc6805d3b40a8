package main

import (
	"io"
	"strings"
	"testing"
)

func TestParts_FlagsSelectThemInRunningOrder(t *testing.T) {
	for args, want := range map[string]string{
		"": "readers commit backfill latency " +
			"table cluster overtake stores indexers edits many restarts tenants reindex large busy",
		"-source mysql":                         "readers commit backfill latency cluster large",
		"-products 0 -cluster-for 0 -latency 0": "readers commit backfill",
		"-only busy,gap,delays,commit":          "commit delays gap busy",
		"-only embeddings":                      "embeddings",
	} {
		o, err := parseFlags(strings.Fields(args), io.Discard)
		if err != nil {
			t.Fatalf("%q: %v", args, err)
		}
		if got := strings.Join(o.Parts, " "); got != want {
			t.Errorf("%q: got %s, want %s", args, got, want)
		}
	}
}

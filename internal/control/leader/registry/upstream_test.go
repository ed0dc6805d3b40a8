package registry

import (
	"testing"

	"github.com/kafkasync/kafkasync/internal/store/record"
)

func TestReadsTarget_IncludesChunkTables(t *testing.T) {
	embeds := []record.Embed{{To: "whole"}, {To: "passages", Chunk: record.Chunk{Size: 100}}}
	for table, want := range map[string]bool{"s.pages": true, "s.pages_passages": true, "s.pages_whole": false} {
		got := readsTarget(&record.Generation{Definition: record.Definition{Table: table}}, "s.pages", embeds)
		if got != want {
			t.Errorf("%s: got %t, want %t", table, got, want)
		}
	}
}

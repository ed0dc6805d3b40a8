package main_test

import (
	"io"
	"net/http"
	"testing"
)

func TestDeletes_ListsEachKindWithItsCommands(t *testing.T) {
	address := serveNode(t, func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, `{"cluster": {"leader": "a"}, "withheld_deletes": [
			{"id": "aa-900", "kind": "sweep", "pipeline": "shop", "tables": ["public.t"], "deletes": 900, "of": 1000, "why": "it has shrunk"},
			{"id": "bb", "kind": "dropped", "pipeline": "shop", "tables": ["public.u"], "deletes": -1, "of": -1, "why": "it is gone"}]}`)
	})

	const want = `Pipeline shop: 900 of 1,000 rows of public.t, from all stores and consumers
  why:        it has shrunk
  to delete:  kafkasync deletes --approve aa-900

Pipeline shop: all rows of the dropped public.u, from the consumers
  why:        it is gone
  to delete:  kafkasync deletes --approve bb
  to keep:    kafkasync deletes --decline bb
`
	got := runCommand(t.Context(), "deletes", "-c", configFile(t, "http: {listen: '"+address+"'}"))
	if got.exit != 0 || got.stdout != want {
		t.Errorf("got %+v, want %q", got, want)
	}
}

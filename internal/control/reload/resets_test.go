package reload

import (
	"slices"
	"testing"

	"github.com/kafkasync/kafkasync/config"
)

func TestReload_AnnouncesResetsOnlyForNewQueryOfTable(t *testing.T) {
	store := func(name, kind, query string) config.Store {
		s := config.Store{Name: name, Query: query}
		s.Target.Kind = kind
		return s
	}
	running := []config.Store{store("same", "postgres", "a"), store("table", "postgres", "a"), store("cache", "redis", "a")}
	loaded := []config.Store{running[0], store("table", "postgres", "b"), store("cache", "redis", "b"), store("new", "postgres", "b")}

	if got := storesWithNewTableQuery(running, loaded); !slices.Equal(got, []string{"table"}) {
		t.Errorf("got %q, want only the store table", got)
	}
}

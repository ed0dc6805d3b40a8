package naming

import (
	"context"
	"log/slog"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/source"
)

// memoryState holds what Raft stores for a pipeline.
type memoryState struct {
	record  string
	covered []source.Coverage
}

func (s *memoryState) Names() string                     { return s.record }
func (s *memoryState) Position() source.Position         { return "1" }
func (s *memoryState) CapturedTables() []source.Coverage { return s.covered }

func (s *memoryState) SaveNames(_ context.Context, encoded string) error {
	s.record = encoded
	return nil
}

func (s *memoryState) SaveCapturedTables(_ context.Context, covered []source.Coverage, _ []source.Gap) error {
	s.covered = covered
	return nil
}

func TestScreen_WithholdsCredentialUnlessExempt(t *testing.T) {
	const sessions = "public.sessions"

	for name, tt := range map[string]struct {
		keyType                source.BaseType
		inherits, isStoreTable bool
		want                   int
	}{
		"a new table":     {keyType: source.TypeText},
		"a numeric key":   {keyType: source.TypeBigInt, want: 1},
		"an adoption":     {keyType: source.TypeText, inherits: true, want: 1},
		"a store's table": {keyType: source.TypeText, isStoreTable: true, want: 1},
	} {
		t.Run(name, func(t *testing.T) {
			router, err := route.New("shop", []route.Rule{{Match: "public.*"}}, route.Encoding{})
			if err != nil {
				t.Fatal(err)
			}

			state := &memoryState{covered: []source.Coverage{{Table: sessions}}}
			k := New(Config{
				Router:       router,
				Storage:      state,
				IsStoreTable: func(string) bool { return tt.isStoreTable },
				Inherits:     func() bool { return tt.inherits },
				HasConsumers: true,
				Logger:       slog.New(slog.DiscardHandler),
			})
			if err := k.Load(state); err != nil {
				t.Fatal(err)
			}
			if err := k.Settle(t.Context()); err != nil {
				t.Fatal(err)
			}

			table := &source.Table{Name: sessions, Columns: []string{"id"}, Types: []source.Type{{Base: tt.keyType}}, PrimaryKey: []string{"id"}}
			row := &source.Change{Table: table, Op: kafkasync.Created, New: []source.Value{{Kind: source.Text, Bytes: []byte("1")}}}
			if got, err := router.Append(nil, new(route.Buffer), row); err != nil || len(got) != tt.want {
				t.Errorf("got %d messages and %v, want %d", len(got), err, tt.want)
			}
		})
	}
}

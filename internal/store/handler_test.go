package store

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/source"
)

// shelf is a table and an index in memory.
type shelf struct {
	source.Documents

	rows map[string]string
	docs map[string]Document
}

func (s *shelf) Load(_ context.Context, keys []string, each func(int, []source.Field, error) error) (err error) {
	for i, key := range keys {
		switch row, ok := s.rows[key]; {
		case row == "twice":
			err = errors.Join(err, each(i, nil, errors.New("several rows")))
		case ok:
			err = errors.Join(err, each(i, []source.Field{{Name: "name", Value: source.Value{Kind: source.Text, Bytes: []byte(row)}}}, nil))
		}
	}
	return err
}

func (s *shelf) Newest(context.Context) (Fill, error) { return Fill{}, nil }

func (s *shelf) Reach(context.Context, Fill, Stage) error { return nil }

func (s *shelf) Write(_ context.Context, _ Fill, docs []Document) (map[string]error, error) {
	refused := map[string]error{}
	for _, d := range docs {
		switch {
		case strings.Contains(string(d.Body), "ugly"):
			refused[d.ID] = errors.New("ugly")
		case d.Body == nil:
			delete(s.docs, d.ID)
		default:
			s.docs[d.ID] = d
		}
	}
	return refused, nil
}

func (s *shelf) Older(_ context.Context, _ Fill, version int64) (ids []string, err error) {
	for id, d := range s.docs {
		if d.Version < version {
			ids = append(ids, id)
		}
	}
	return ids, nil
}

func (s *shelf) String() string {
	var all []string
	for _, id := range slices.Sorted(maps.Keys(s.docs)) {
		all = append(all, fmt.Sprintf("%s=%s@%d", id, s.docs[id].Body, s.docs[id].Version))
	}
	return strings.Join(all, " ")
}

func handle(s *shelf, batch ...kafkasync.Message) error {
	h := &handler{cfg: &Config{Table: "public.t", Documents: s, Index: s}, end: func(error) {}}
	return h.sync().Handle(context.Background(), batch)
}

func message(table, key string, op kafkasync.Op, seq int64) kafkasync.Message {
	return kafkasync.Message{Table: table, Key: []byte(key), Value: []byte(`{"other":1}`), Op: op, Seq: seq, Offset: seq}
}

func TestDocumentsFollowTheMessagesOfTheirTable(t *testing.T) {
	s := &shelf{rows: map[string]string{"1": "one", `["a",2]`: "two", "3": "twice", "4": "ugly", "9": "nine"}, docs: map[string]Document{"5": {ID: "5", Version: 2, Body: []byte("{}")}}}
	err := handle(s, message("public.t", "1", 'u', 10), message("public.t", `["a",2]`, 'c', 11), message("public.t", "3", 'u', 12), message("public.t", "4", 'u', 13),
		message("public.t", "5", 'd', 14), message("public.other", "9", 'u', 15))
	if want := `1={"name":"one"}@20 ["a",2]={"name":"two"}@22`; s.String() != want {
		t.Errorf("got  %s\nwant %s", s, want)
	}
	for _, want := range []string{"offset 12", "several rows", "offset 13", "ugly"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want the two refused documents with their reasons, such as %q", err, want)
		}
	}
}

func TestASweepRemovesWhatIsGone(t *testing.T) {
	s := &shelf{rows: map[string]string{"1": "one"}, docs: map[string]Document{"7": {ID: "7", Version: 2, Body: []byte("{}")}}}
	last := message("public.t", "1", 'r', 30)
	last.Sweep = 20
	if err := handle(s, last); err != nil || s.String() != `1={"name":"one"}@60` {
		t.Errorf("got %s and %v, want only the row that exists", s, err)
	}
}

func TestAStoreThatWasAwayTooLongGetsAllRowsOnce(t *testing.T) {
	orders, fails := 0, errors.New("no node answers")
	s := New(Config{Logger: slog.New(slog.DiscardHandler), Backfill: func(context.Context, string) error {
		orders++
		return fails
	}})
	resend := s.resend("search-1")
	if err := resend(t.Context(), consumer.Gap{}); !errors.Is(err, fails) {
		t.Errorf("got %v, want %v", err, fails)
	}
	fails = nil
	for range 12 { // partitions
		if err := resend(t.Context(), consumer.Gap{}); err != nil {
			t.Error(err)
		}
	}
	if orders != 2 {
		t.Errorf("got %d orders, want one that failed and one that did not", orders)
	}
}

package apply

import (
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
)

func TestChildTables_TruncatingParentTriggersPass(t *testing.T) {
	for name, c := range map[string]struct {
		message        kafkasync.Message
		children, pass bool
		sweep          int64
	}{
		"a truncate": {
			message:  kafkasync.Message{Op: kafkasync.Truncated},
			children: true,
			pass:     true,
		},
		"a truncate without children": {message: kafkasync.Message{Op: kafkasync.Truncated}},
		"a public sweep":              {message: kafkasync.Message{Sweep: 7}, children: true, pass: true},
		"a sweep without children":    {message: kafkasync.Message{Sweep: 7}, sweep: 7},
		"the fill's own sweep":        {message: kafkasync.Message{Sweep: 7, For: "group"}, children: true, sweep: 7},
	} {
		s := newFixture(t, 0)
		s.handler.cfg.WriteOnly = true
		s.Record.Live.Trace = &source.Trace{Children: c.children}
		m := c.message
		m.Pipeline, m.Table, m.Key, m.Seq = "shop", "public.t", []byte("1"), 9

		if err := s.Handle(t.Context(), []kafkasync.Message{m}); err != nil {
			t.Fatal(err)
		}

		if gen := s.Record.Live; (gen.Passes.Requested != nil) != c.pass || gen.Sweep != c.sweep {
			t.Errorf("%s: got the request %v and the sweep %d, want a request: %t, and %d",
				name, gen.Passes.Requested, gen.Sweep, c.pass, c.sweep)
		}
	}
}

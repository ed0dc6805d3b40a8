package store

import (
	"strconv"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/memtest"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

func TestSwitch_ToleratesOneRejectionInThousand(t *testing.T) {
	s := newWriteFixture(map[string]string{})
	store := s.generation.store
	store.cfg.Target.Switch, store.cfg.Target.Reader = &fakeSearchEngine{}, memtest.New(10)
	s.generation = newGeneration(store, s.record.Next, func() {})

	for batch := range 3 {
		var messages []kafkasync.Message
		for n := range 70 {
			id := strconv.Itoa(70*batch + n)
			s.rows[id] = "ugly"
			messages = append(messages, message(id, 'r', 10))
		}
		s.handle(t, messages...)
	}

	sound := &record.Generation{}
	approved := &record.Generation{MoreRejected: true}

	for name, test := range map[string]struct {
		former    *record.Generation
		documents int64
		wantHold  bool
	}{
		"a large index":                  {sound, 210_000, false},
		"a smaller index":                {sound, 209_999, true},
		"the live index has as many too": {approved, 1000, false},
	} {
		err := (&filler{gen: s.generation}).checkSwitchIsSafe(t.Context(), s.record.Next, test.former, test.documents)
		held := condition.Of("", err).OfKind(condition.HeldSwitch) != nil
		if held != test.wantHold || !held && err != nil {
			t.Errorf("%s: got %v, want a hold: %t", name, err, test.wantHold)
		}
	}
}

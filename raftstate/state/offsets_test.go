package state

import (
	"reflect"
	"testing"

	"github.com/kafkasync/kafkasync/sink"
)

func TestUpdateTopicOffsets_ReplacesOnlyItsTopicsUnderCurrentLease(t *testing.T) {
	topic := func(name string, ends ...int64) sink.Topic { return sink.Topic{Name: name, ID: "id", Ends: ends} }
	s := New()
	apply := func(c Command) error {
		decoded, err := Decode(Encode(c))
		if err == nil {
			_, err = s.Apply(decoded)
		}
		return err
	}

	for _, c := range []Command{
		GrantLease{Pipeline: "shop", Holder: "a"},
		TopicOffsetsBucket().Put("shop", []sink.Topic{topic("a", 1, 2), topic("ab", 3)}),
		UpdateTopicOffsets{Pipeline: "shop", Epoch: 1, Topics: []sink.Topic{topic("a", 1, 5), topic("c", 7)}},
		GrantLease{Pipeline: "shop", Holder: "b"},
	} {
		if err := apply(c); err != nil {
			t.Fatal(err)
		}
	}
	if err := apply(UpdateTopicOffsets{Pipeline: "shop", Epoch: 1, Topics: []sink.Topic{topic("a", 9, 9)}}); err == nil {
		t.Error("got the write of an old lease accepted, want it fenced")
	}

	want := []sink.Topic{topic("a", 1, 5), topic("ab", 3), topic("c", 7)}
	if got := TopicOffsetsBucket().Get(&s, "shop"); !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

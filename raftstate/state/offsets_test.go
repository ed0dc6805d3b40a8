package state

import (
	"slices"
	"testing"
)

func TestUpdateTopicOffsets_ReplacesOnlyItsTopicsUnderCurrentLease(t *testing.T) {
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
		TopicOffsetsBucket().Put("shop", []string{"a id 1,2", "ab id 3", ">a public.a", "+ public.b"}),
		UpdateTopicOffsets{Pipeline: "shop", Epoch: 1, Entries: []string{"a id 1,5", "c  7"}},
		GrantLease{Pipeline: "shop", Holder: "b"},
	} {
		if err := apply(c); err != nil {
			t.Fatal(err)
		}
	}
	if err := apply(UpdateTopicOffsets{Pipeline: "shop", Epoch: 1, Entries: []string{"a id 9,9"}}); err == nil {
		t.Error("got the write of an old lease accepted, want it fenced")
	}

	want := []string{"a id 1,5", "ab id 3", ">a public.a", "+ public.b", "c  7"}
	if got := TopicOffsetsBucket().Get(&s, "shop"); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

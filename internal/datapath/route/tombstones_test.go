package route_test

import (
	"slices"
	"testing"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

func TestTopicsWithTombstones_IncludeTablesThatAreNotListedYet(t *testing.T) {
	router, err := route.New("shop", []route.Rule{
		{Match: "public.price*", Topic: "{table}", Tombstones: true}, {Match: "public.*", Topic: "{table}"},
	}, route.Encoding{})
	if err != nil {
		t.Fatal(err)
	}
	if err := router.ClaimTopic("public.prices_new"); err != nil {
		t.Fatal(err)
	}

	topics := router.TopicsWithTombstones([]string{"public.prices", "public.products"})
	if got := slicesx.Map(topics, func(t route.Topic) string { return t.Name }); !slices.Equal(got, []string{"prices", "prices_new"}) {
		t.Errorf("got %q, want prices and prices_new", got)
	}
}

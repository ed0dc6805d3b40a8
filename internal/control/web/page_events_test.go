package web_test

import (
	"fmt"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
)

func TestPages_ShowTheNewestEventsFirst(t *testing.T) {
	r := healthyStores(2)
	r.events = nil
	for i := range 10 {
		e := api.Event{
			Time:  time.Now().Add(time.Duration(i-10) * time.Minute),
			Kind:  api.EventProblem,
			Store: "orders",
			Text:  fmt.Sprint("event", i),
		}
		if i%4 == 1 {
			e.OtherStores = []string{"products"}
		}
		r.events = append(r.events, e)
	}

	for path, want := range map[string][]int{
		"/":                      {9, 8, 7, 6, 5, 4, 3, 2},
		"/events":                {9, 8, 7, 6, 5, 4, 3, 2, 1, 0},
		"/events?store=products": {9, 5, 1},
		"/store?name=products":   {9, 5, 1},
		"/events?store=gone":     nil,
	} {
		var got []int
		for _, found := range regexp.MustCompile(`<td>event(\d)`).FindAllStringSubmatch(pageAt(t, path, r).body, -1) {
			got = append(got, int(found[1][0]-'0'))
		}

		if !slices.Equal(got, want) {
			t.Errorf("%s: got the events %v, want %v", path, got, want)
		}
	}
}

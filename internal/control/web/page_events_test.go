package web_test

import (
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/web"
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

func TestEventsWithoutToken_NameTheStoresOfASharedProblem(t *testing.T) {
	r := &reporter{events: []api.Event{{
		Kind: api.EventResolved, Store: "a", OtherStores: []string{"b"},
		AfterStore: " is waiting: no row 7", ForVisitors: " is waiting: the query fails",
	}}}
	url := startServer(t, web.Config{Token: "s3cret"}, r, prometheus.NewRegistry())

	const want = "Resolved: Store b is waiting: the query fails (likewise a)"
	if got := request(t, http.MethodGet, url+"/events?store=b", "").body; !strings.Contains(got, want) || strings.Contains(got, "row 7") {
		t.Errorf("got %s, want %q, and no row data", got, want)
	}
}

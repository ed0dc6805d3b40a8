package status

import (
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
)

func TestUnusedTopics_AreLoggedOnceAndFlaggedInStatus(t *testing.T) {
	r, f := newLeader("public.lines", "public.products")
	shop := &r.Pipelines[0]
	var unused []string
	r.Pairs = func() ([]kafkasync.Pair, <-chan struct{}) {
		return []kafkasync.Pair{{Topic: "lines", Delay: time.Minute}, {Topic: "products", Delay: time.Minute}, {Topic: "products", Delay: time.Hour}}, nil
	}
	// inspections returns what the node logs in two checks, and the topics that its status marks.
	inspections := func(rules ...route.Rule) (logged, shown string) {
		t.Helper()
		router, err := route.New("shop", rules, route.Encoding{})
		if err != nil {
			t.Fatal(err)
		}
		shop.Router = router
		f.log.Reset()
		unused = r.logUnusedTopics(t.Context(), unused)
		unused = r.logUnusedTopics(t.Context(), unused)
		delays := []api.Delay{{Topic: "lines"}, {Topic: "products"}}
		r.markUnusedTopics(delays, r.Peers.Status())
		for _, one := range delays {
			if one.Deserted {
				shown += one.Topic
			}
		}
		return f.log.String(), shown
	}
	all, moved := route.Rule{Match: "public.*"}, route.Rule{Match: "public.products", Topic: "goods"}
	wants := func(when, logged, shown, want string) {
		t.Helper()
		if lines := strings.Count(logged, "topics="); shown != want || want == "" && lines > 0 || want != "" && (lines != 1 || !strings.Contains(logged, "topics="+want+"\n")) {
			t.Errorf("%s: got the log %q and %q shown, want one line about %q", when, logged, shown, want)
		}
	}
	logged, shown := inspections(moved, all)
	wants("while the pipeline is not read here", logged, shown, "")
	shop.Status.SetState(pipeline.Streaming, nil)
	logged, shown = inspections(all)
	wants("while each topic has its table", logged, shown, "")
	logged, shown = inspections(moved, all)
	wants("after a rule has got another topic", logged, shown, "products")
	logged, shown = inspections(all)
	wants("after that was taken back", logged, shown, "")
	f.covered[1] = "public.goods"
	logged, shown = inspections(route.Rule{Match: "public.products"}, all)
	wants("after a table was renamed that a rule names", logged, shown, "products")
	f.shadows = []string{"public.products"}
	logged, shown = inspections(all)
	wants("if the table was the copy of an online schema change", logged, shown, "")
}

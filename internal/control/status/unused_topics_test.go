package status

import (
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/supervisor"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
)

func TestUnusedTopics_AreLoggedOnceAndFlaggedInStatus(t *testing.T) {
	r, f := newLeader("public.lines", "public.products")
	shop := &r.Pipelines[0]
	var unused []string
	r.Pairs = func() ([]kafkasync.Pair, <-chan struct{}) {
		return []kafkasync.Pair{
			{Topic: "lines", Delay: time.Minute},
			{Topic: "products", Delay: time.Minute},
			{Topic: "products", Delay: time.Hour},
		}, nil
	}

	// checkTwice returns what the node logs in two checks, and the topics that its status marks.
	checkTwice := func(rules ...route.Rule) (logged, shown string) {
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

	all := route.Rule{Match: "public.*"}
	moved := route.Rule{Match: "public.products", Topic: "goods"}

	expectTopics := func(when, logged, shown, want string) {
		t.Helper()
		lines := strings.Count(logged, "topics=")
		if shown != want || want == "" && lines > 0 ||
			want != "" && (lines != 1 || !strings.Contains(logged, "topics="+want+"\n")) {
			t.Errorf("%s: got the log %q and %q shown, want one line about %q", when, logged, shown, want)
		}
	}

	logged, shown := checkTwice(moved, all)
	expectTopics("while the pipeline is not read here", logged, shown, "")

	shop.Status.SetState(pipeline.Streaming, nil)
	logged, shown = checkTwice(all)
	expectTopics("while each topic has its table", logged, shown, "")

	logged, shown = checkTwice(moved, all)
	expectTopics("after a rule has got another topic", logged, shown, "products")

	logged, shown = checkTwice(all)
	expectTopics("after that was taken back", logged, shown, "")

	f.covered[1] = "public.goods"
	logged, shown = checkTwice(route.Rule{Match: "public.products"}, all)
	expectTopics("after a table was renamed that a rule names", logged, shown, "products")

	f.shadows = []string{"public.products"}
	logged, shown = checkTwice(all)
	expectTopics("if the table was the copy of an online schema change", logged, shown, "")

	f.covered, f.shadows = nil, nil
	shop.Supervisor = &supervisor.Supervisor{}
	shop.Supervisor.MarkPipelineDropped()
	logged, shown = checkTwice(all)
	expectTopics("after the pipeline was dropped", logged, shown, "")
}

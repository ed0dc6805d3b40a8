package e2e_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestBackfill_PublishesNamedIDsWithOrWithoutRows(t *testing.T) {
	tier.Set(t, tier.Repair)
	t.Parallel()
	for name, start := range sourceDBs() {
		t.Run(name, func(t *testing.T) {
			p := start(t)
			p.exec("CREATE TABLE stock (shop VARCHAR(20), item BIGINT, amount INT, PRIMARY KEY (shop, item))")
			p.exec("INSERT INTO stock VALUES ('o''hara', 1, 5), ('o''hara', 2, 6)")

			topic, table := devtest.Topic(t), p.schema+".stock"
			rules := fmt.Sprintf("- {match: %s, topic: %s, payload: [shop, item, amount], delay: 0}", table, topic)
			s := newSandbox(t, hurriedBuild, kafkaSection(devtest.Kafka(t).Brokers(), 2), withBackfill(p.pipeline(rules)))
			s.start(t).awaitState(t, "streaming")

			backfill := func(flags ...string) []string {
				return append([]string{"backfill", "start", p.name, "--table", table, "--watch"}, flags...)
			}
			for want, flags := range map[string][]string{
				"has no consumer group": {"--id", `["a",1]`, "--for", topic},
				"is not an id":          {"--id", `["a","b"]`},
			} {
				if out, stderr, code := s.command(t, backfill(flags...)...); code != 1 || !strings.Contains(out+stderr, want) {
					t.Errorf("%q: got exit status %d and %s%s, want a failure with %q", flags, code, out, stderr, want)
				}
			}
			s.mustRun(t, backfill("--id", `["o'hara",1]`, "--id", `["a\\b",404]`, "--for", topic, "--new")...)

			out, _, _ := s.command(t, "consume", topic, "--until", "now")
			if strings.Count(out, "for "+topic) != 2 || !strings.Contains(out, `{"shop":"a\\b","item":404}`) {
				t.Errorf("got\n%swant two addressed messages, one of them without a row", out)
			}
			for line := range strings.Lines(out) {
				if strings.Contains(line, `["o'hara",1]`) && !strings.Contains(line, `"amount":5`) {
					t.Errorf("got %s, want the whole payload of the row that exists", line)
				}
			}
		})
	}
}

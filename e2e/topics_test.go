package e2e_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestTopics_UnusedTopicIsReported(t *testing.T) {
	tier.Set(t, tier.Kafka)

	url := devtest.Database(t)
	topic := devtest.Topic(t)
	execute(t, url, "CREATE TABLE products (id int PRIMARY KEY)")
	kafka := kafkaSection(devtest.Kafka(t).Brokers(), 1)
	pipelineTo := func(name string) string {
		return pipelineText("moved", url, fmt.Sprintf(`- {match: public.products, topic: %s}
- {match: public.*, topic: "%s-{table}"}`, name, topic))
	}

	s := newSandbox(t, plainBuild, kafka, pipelineTo(topic))
	n := s.start(t)
	n.awaitState(t, "streaming")

	execute(t, url, "INSERT INTO products VALUES (1)")
	awaitDrained(t, url, "kafkasync_moved")
	n.terminate(t)

	s.rewrite(t, kafka, pipelineTo(topic+"-new"))
	n = s.start(t)
	n.awaitState(t, "streaming")

	awaitLog := func(parts ...string) {
		t.Helper()
		eventually(t, time.Minute, func() string { return missingText("the log", n.Log(), parts...) })
	}

	awaitLog("these topics no longer receive messages", "topics="+topic+"\n")
	// the status lists a topic once its delayer has joined its group
	eventually(t, time.Minute, func() string {
		out, stderr, code := s.command(t, "status")
		if code != 0 {
			return fmt.Sprintf("got exit status %d and %s%s, want 0", code, out, stderr)
		}
		return missingText("the status", out, topic+" (no longer used by a table)")
	})

	gaps := s.gaps(t)
	if len(gaps) != 1 || gaps[0].Table != "public.products" || !strings.Contains(gaps[0].Cause, topic+"-new") {
		t.Errorf("got the gaps %+v, want one of the table, whose new topic lacks its rows", gaps)
	}

	execute(t, url, "INSERT INTO products VALUES (2)")
	awaitDrained(t, url, "kafkasync_moved")
	execute(t, url, "ALTER TABLE products RENAME TO items")
	awaitLog("a captured table was renamed", "table=public.products now=public.items", "topics="+topic+"-new\n")
}

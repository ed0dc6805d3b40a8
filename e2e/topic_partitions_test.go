package e2e_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestTopics_GetPartitionsByRuleAndTableSize(t *testing.T) {
	tier.Set(t, tier.Kafka)

	for name, start := range sourceDBs() {
		t.Run(name, func(t *testing.T) {
			p := start(t)
			p.exec("CREATE TABLE small (id BIGINT PRIMARY KEY, name VARCHAR(20)); " + insertSQL("small", 1, 1200))
			p.exec("CREATE TABLE named (id BIGINT PRIMARY KEY)")

			// Each partition is below the limit.
			partitions := " (PARTITION early VALUES LESS THAN (700000), PARTITION late VALUES LESS THAN MAXVALUE)"
			analyze := "ANALYZE TABLE large"
			if name == "postgres" {
				partitions = "; CREATE TABLE early PARTITION OF large FOR VALUES FROM (0) TO (700000); " +
					"CREATE TABLE late PARTITION OF large DEFAULT"
				analyze = "ANALYZE large"
			}
			p.exec("CREATE TABLE large (id BIGINT PRIMARY KEY) PARTITION BY RANGE (id)" + partitions)
			p.exec("INSERT INTO large SELECT a.id * 1200 + b.id FROM small a, small b ORDER BY 1")
			p.exec(analyze)

			brokers := devtest.Kafka(t).Brokers()
			prefix := devtest.Topic(t)
			rules := fmt.Sprintf("- {match: %[1]s.named, topic: '%[2]s-{table}'}\n- {match: '%[1]s.*', topic: '%[2]s-{table}'}", p.schema, prefix)
			s := newSandbox(t, plainBuild, fmt.Sprintf("brokers: [%s]", brokers), p.pipeline(rules))
			s.mustSay(t, "3 topics with 27 partitions in total", "check", "--all")

			s.start(t).awaitState(t, "streaming")
			p.exec("CREATE TABLE added (id BIGINT PRIMARY KEY)")

			// Without backfills, a row is published only if the table is captured already.
			lastRow := 0
			eventually(t, time.Minute, func() string {
				lastRow++
				p.exec(fmt.Sprintf("INSERT INTO added VALUES (%d)", lastRow))
				if len(endOffsets(t, brokers, prefix+"-added")) == 0 {
					return "got no topic for the new table"
				}
				return ""
			})

			for table, want := range map[string]int{"small": 3, "added": 3, "large": 12, "named": 12} {
				topic := prefix + "-" + table
				if got := len(endOffsets(t, brokers, topic)[topic]); got != want {
					t.Errorf("got %d partitions for %s, want %d", got, table, want)
				}
			}
		})
	}
}

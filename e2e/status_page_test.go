package e2e_test

import (
	"context"
	"flag"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

var update = flag.Bool("update", false, "rewrite the example in "+statusPage)

const statusPage = "../docs/operations/status.md"

func TestDocs_StatusExampleIsCurrent(t *testing.T) {
	tier.Set(t, tier.Delivery)
	t.Parallel()

	page, err := os.ReadFile(statusPage)
	must(t, err)
	before, rest, _ := strings.Cut(string(page), "```text\n")
	example, after, _ := strings.Cut(rest, "```\n")

	node := startTroubledShop(t)
	var got string
	eventually(t, 2*time.Minute, func() string {
		got = node.mustRun(t, "status")

		if !*update && withoutVaryingText(got) != withoutVaryingText(example) {
			return fmt.Sprintf("got\n%s\nwant the example in %s; "+
				"run this test with -update, and revise the page's text", got, statusPage)
		}
		return missingText("the status", withoutVaryingText(got), "N s (paused)", "is caught up", "products Nm N in N")
	})

	if *update {
		must(t, os.WriteFile(statusPage, []byte(before+"```text\n"+got+"```\n"+after), 0o600))
	}

	heading := regexp.MustCompile(`(?:^|\n|  )([A-Z]{3,}(?:,? [A-Z()]+)*)`)
	for _, column := range heading.FindAllStringSubmatch(got, -1) {
		if !strings.Contains(after, "`"+column[1]+"`") {
			t.Errorf("%s: got no mention of the column %s, want it explained", statusPage, column[1])
		}
	}
}

// startTroubledShop starts three nodes, a consumer and a store with two conditions. It has its own
// servers, so that the names in the status need not be unique.
func startTroubledShop(t *testing.T) *sandbox {
	database := devtest.DatabaseOnPostgres(t, startDedicatedPostgres(t, devtest.DefaultPostgresVersion()))
	execute(t, database,
		"CREATE TABLE products (id bigint PRIMARY KEY, price int, pieces int)",
		"INSERT INTO products SELECT n, 12, 6 FROM generate_series(1, 5000) n")

	kafka, err := devstack.StartKafka(t.Context(), devstack.KafkaConfig{})
	must(t, err)
	t.Cleanup(func() { noError(t, kafka.Close()) })

	_, target := startDedicatedCache(t)
	c := newTestCluster(t, plainBuild, kafkaSection(kafka.Brokers(), 1), "")
	c.text += "stores: [{name: prices, table: public.products, " +
		"query: 'SELECT id, price / pieces AS each FROM products', " + target + "}]\n"
	for _, id := range nodeIDs {
		c.rewrite(t, id, fmt.Sprintf("- {name: shop, source: {postgres: {url: %q}}, "+
			"tables: [{match: public.products}]}", database))
	}

	c.start(t, nodeIDs...)
	c.awaitHealthy(t)
	node := c.anyNode()
	launch(t, "kafkasync stores", node.newCmd(context.WithoutCancel(t.Context()), "stores"))
	node.awaitFollowing(t)
	startConsumer(t, consumer.Config{Brokers: []string{kafka.Brokers()}, Topics: []string{"products"}, Name: "indexer"},
		func([]kafkasync.Message) {})

	execute(t, database, "UPDATE products SET pieces = 0 WHERE id = 42")
	node.awaitStores(t, "a rejected document", func(all []api.Store) bool { return len(all[0].Rejected) == 1 })

	node.mustRun(t, "store", "pause", "prices")
	execute(t, database, "UPDATE products SET price = 18 WHERE id <= 10")
	return node
}

// withoutVaryingText masks the figures, the leader and the widths of the columns. It drops the
// store's load, whose wording depends on the work that it has just done.
func withoutVaryingText(status string) string {
	for _, mask := range []struct{ pattern, with string }{
		{`Store prices used .*\n`, ""},
		{`\d[\d.,]*`, "N"},
		{`N (min|h)\b`, "N s"},
		{`N [kKM]i?B\b`, "N B"},
		{`\bin N\w+`, "in N"},
		{`\b(leader|follower)\b`, "ROLE"},
		{` +[abc]\n`, " NODE\n"},
		{` +`, " "},
	} {
		status = regexp.MustCompile(mask.pattern).ReplaceAllString(status, mask.with)
	}
	return status
}

//go:build browser

package web_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/control/admin/admintest"
	"github.com/kafkasync/kafkasync/internal/control/consumerops"
	"github.com/kafkasync/kafkasync/internal/control/roster"
	"github.com/kafkasync/kafkasync/internal/control/status"
	"github.com/kafkasync/kafkasync/internal/control/web"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/kafka/scan"
	"github.com/kafkasync/kafkasync/sink/kafka"
)

// securedSite is a node's page, on a broker with ACLs. Its consumers use the Go library.
type securedSite struct {
	t      *testing.T
	broker *devstack.SecureKafka
	admin  *kgo.Client // a super user
	url    string
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newSecuredSite(t *testing.T) *securedSite {
	devtest.InstallComponents(t, devstack.ComponentKafka)
	broker, err := devstack.StartSecureKafka(t.Context(), "node")
	must(t, err)
	t.Cleanup(func() { must(t, broker.Close()) })

	s := &securedSite{t: t, broker: broker}
	s.admin, err = kgo.NewClient(kgo.SeedBrokers(broker.Brokers()))
	must(t, err)
	t.Cleanup(s.admin.Close)

	create := kmsg.NewPtrCreateTopicsRequest()
	for _, topic := range []string{"items", "dead"} {
		create.Topics = append(create.Topics, kmsg.CreateTopicsRequestTopic{Topic: topic, NumPartitions: 1, ReplicationFactor: 1})
	}
	_, err = create.RequestWith(t.Context(), s.admin)
	must(t, err)

	s.addACL(kmsg.ACLPermissionTypeAllow, kmsg.ACLResourceTypeTopic, "*")
	s.addACL(kmsg.ACLPermissionTypeAllow, kmsg.ACLResourceTypeGroup, "*")
	s.startNode()
	return s
}

func (s *securedSite) addACL(permission kmsg.ACLPermissionType, kind kmsg.ACLResourceType, name string) {
	req := kmsg.NewPtrCreateACLsRequest()
	req.Creations = []kmsg.CreateACLsRequestCreation{{
		ResourceType: kind, ResourceName: name, ResourcePatternType: kmsg.ACLResourcePatternTypeLiteral,
		Principal: "User:node", Host: "*", Operation: kmsg.ACLOperationAll, PermissionType: permission,
	}}

	resp, err := req.RequestWith(s.t.Context(), s.admin)
	must(s.t, err)
	must(s.t, kerr.ErrorForCode(resp.Results[0].ErrorCode))
}

// startNode runs real Raft, status and commands. Only the pipeline is in memory.
func (s *securedSite) startNode() {
	t, quiet := s.t, slog.New(slog.DiscardHandler)
	access := kafka.Config{Brokers: []string{s.broker.SecureBrokers()}, Properties: map[string]string{
		"security.protocol": "SASL_SSL", "sasl.mechanism": "SCRAM-SHA-512", "ssl.ca.location": s.broker.CA(),
		"sasl.username": "node", "sasl.password": devstack.Password,
	}}

	n := admintest.NewNode(t)
	n.Source.Memory = n.Source.WithSchemaPrefix("public")
	n.Start(t)
	n.AwaitState(t, pipeline.Streaming)

	router, err := route.New("shop", []route.Rule{{Match: "public.*"}}, route.Encoding{})
	must(t, err)
	n.Pipelines[0].Router = router

	n.Roster = roster.New(n.Raft, n.Raft, n.Pipelines, quiet)
	n.Roster.LastingAfter = 0
	report := status.New(status.Config{
		Peers: n.Raft, CheckReady: n.Raft.Ready, Pipelines: n.Pipelines, Roster: n.Roster, Logger: quiet,
		Delays: &admintest.FakeDelayers{}, Stores: admintest.NoStores{},
		Pairs:    n.Raft.DelayedTopics,
		OwnsName: func() bool { return true },
		Groups:   kafka.NewGroups(access),
		Topics:   &scan.Kafka{Brokers: access.Brokers, Properties: access.Properties, Group: "kafkasync"},
	})
	n.ClusterStatus = report.ClusterStatus
	n.Consumers = &consumerops.Commands{Kafka: consumer.Config{Brokers: access.Brokers, Kafka: access.Properties}}

	server, err := web.New(web.Config{Listen: "127.0.0.1:0", Token: "s3cret"}, report, n.Operator, prometheus.NewRegistry(), quiet)
	must(t, err)
	ln, err := server.Listen(t.Context())
	must(t, err)
	s.url = "http://" + ln.Addr().String()

	var running sync.WaitGroup
	running.Go(func() { report.Run(t.Context()) })
	running.Go(func() { _ = server.Serve(t.Context(), ln) })
	t.Cleanup(running.Wait)
}

func (s *securedSite) publish(ids ...int) {
	for _, id := range ids {
		key := []byte(strconv.Itoa(id))
		record := &kgo.Record{Topic: "items", Key: key, Value: fmt.Appendf(nil, `{"id":%d}`, id), Headers: []kgo.RecordHeader{
			{Key: "op", Value: []byte("u")},
			{Key: "seq", Value: key},
			{Key: "ts", Value: strconv.AppendInt(nil, time.Now().UnixMilli(), 10)},
			{Key: "pipeline", Value: []byte("shop")},
			{Key: "table", Value: []byte("public.items")},
		}}
		must(s.t, s.admin.ProduceSync(s.t.Context(), record).FirstErr())
	}
}

// consume runs a consumer that fails for some rows, until stop is called.
func (s *securedSite) consume(name, deadLetters string, fails func(id string) bool) (stop func()) {
	c, err := consumer.New(consumer.Config{
		Name: name, Brokers: []string{s.broker.Brokers()}, Topics: []string{"items"}, DeadLetters: deadLetters, Logger: slog.New(slog.DiscardHandler),
	})
	must(s.t, err)

	handle := func(_ context.Context, batch []kafkasync.Message) (err error) {
		for _, m := range batch {
			if fails(string(m.Key)) {
				err = errors.Join(err, consumer.Rejected(m, errors.New("the price of row "+string(m.Key)+" is negative")))
			}
		}
		return err
	}

	ctx, cancel := context.WithCancel(s.t.Context())
	var running sync.WaitGroup
	running.Go(func() { _ = c.Run(ctx, consumer.HandlerFunc(handle)) })

	stop = func() {
		cancel()
		running.Wait()
	}
	s.t.Cleanup(stop)
	return stop
}

func TestConsumerPage_RepairsRowsOnKafkaWithACLsInBrowser(t *testing.T) {
	tier.Set(t, tier.Control)
	s := newSecuredSite(t)
	s.publish(1, 2, 3, 4)

	var repaired atomic.Bool
	s.consume("indexer", "dead", func(id string) bool { return slices.Contains([]string{"2", "3", "4"}, id) && !repaired.Load() })
	stopBlocked := s.consume("blocked", "", func(id string) bool { return id == "4" })

	b := openTab(t)
	operator := loggedIn(t, s.url)

	b.visitPage(s.url + "/consumer?name=indexer")
	b.awaitText("#letters", "3 rows in topic dead")
	b.expect(`!document.body.textContent.includes("is negative")`)

	b.visitPage(operator + "/consumer?name=indexer")
	b.awaitText("#letters tbody tr", "public.items")
	b.awaitText("#letters", "the price of row 2 is negative")
	b.fillIn("#explain-row", map[string]string{"row": "2"})
	b.awaitText("#explain-row [role=status]", "The consumer has failed on this row")
	b.awaitText("#explain-row pre", "updated  items 0@1")
	b.saveScreenshot("consumer-on-kafka")

	repaired.Store(true)
	const ofItems = " dead --consumer indexer --topic items --table public.items --key "
	b.press("dlq discard"+ofItems+"3", "Discarded 1 message.")
	b.press("dlq redrive"+ofItems+"2", "Resent 1 message.")
	b.awaitText("#letters", "1 row in topic dead")
	b.awaitText("#letters", "the price of row 4")
	b.press("dlq discard dead --consumer indexer --yes", "Discarded 1 message.")

	b.press("consumer rebuild indexer", "is being rebuilt")
	b.awaitText("#consumer", "Start over")
	b.press("consumer rebuild indexer", "starts over")
	b.press("backfill cancel --for indexer", "1 canceled backfill")

	b.visitPage(operator + "/consumer?name=blocked")
	b.awaitText("#stalled", "the row 4 of public.items")
	b.press("consumer skip blocked", "To fix")
	stopBlocked()
	b.press("consumer skip blocked", "will resume at offset 4")

	// Kafka forgets expired offsets as it does those of a deleted group. The group must have been
	// idle, or it counts as having cleaned up after itself.
	b.awaitText("#stalled", "Offset 4")
	b.awaitText("#consumer", "is not running")

	remove := kmsg.NewPtrDeleteGroupsRequest()
	remove.Groups = []string{"blocked"}
	_, err := remove.RequestWith(t.Context(), s.admin)
	must(t, err)
	s.addACL(kmsg.ACLPermissionTypeDeny, kmsg.ACLResourceTypeTopic, "dead")

	b.awaitText("#problems", "Kafka no longer has its offsets")
	b.press("consumer forget blocked", "blocked")
	b.awaitText("#consumer", "There is no such consumer")

	b.visitPage(s.url + "/consumer?name=indexer")
	b.awaitText("#problems", "grant kafkasync's Kafka user the operation Read on the topic dead")
	s.addACL(kmsg.ACLPermissionTypeDeny, kmsg.ACLResourceTypeGroup, "indexer")
	b.awaitText("#problems", "Kafka no longer allows kafkasync to describe the consumer group indexer")
}

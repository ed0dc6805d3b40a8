package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

const schemaRules = `- name: %[1]s
  source: {postgres: {url: %[2]q}}
  backfill: all
  tables:
  - {match: public.products, topic: %[3]s, format: avro, payload: [id, code], delay: 1s}
  - {match: public.variants, topic: %[3]s-variants, format: protobuf, delay: 0, tombstones: true, touches: [{public.labels: {id: label_id}}]}
  - {match: public.labels, topic: %[3]s-labels, format: avro, delay: 0}`

// registryFixture is a node whose rules have formats, with a schema registry that can be taken
// down.
type registryFixture struct {
	*sandbox
	t                             *testing.T
	url, brokers, topic, registry string
	away                          atomic.Bool
}

func newRegistryFixture(t *testing.T) *registryFixture {
	s := &registryFixture{
		t:        t,
		url:      devtest.Database(t),
		brokers:  devtest.Kafka(t).Brokers(),
		topic:    devtest.Topic(t),
		registry: devtest.Registry(t).URL(),
	}

	behind, err := url.Parse(s.registry)
	if err != nil {
		t.Fatal(err)
	}
	proxy := httputil.NewSingleHostReverseProxy(behind)
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if s.away.Load() {
			panic(http.ErrAbortHandler)
		}
		proxy.ServeHTTP(w, r)
	}))
	t.Cleanup(front.Close)

	execute(t, s.url, "CREATE TABLE products (id int PRIMARY KEY, code int)", "INSERT INTO products VALUES (1, 10)",
		"CREATE TABLE labels (id bigint PRIMARY KEY)", "CREATE TABLE variants (id int PRIMARY KEY, label_id int)",
		"ALTER TABLE variants REPLICA IDENTITY FULL")

	s.sandbox = newSandbox(t, plainBuild, "", "")
	s.write(t, fmt.Sprintf("name: %s\ndata_dir: %s/data\nhttp: {listen: %q, token: %s}\n"+
		"kafka: {brokers: [%s], topics: {partitions: 1}}\nregistry: {url: %s}\npipelines:\n%s\n",
		s.name, s.dir, s.http, operatorToken, s.brokers, front.URL,
		indent(fmt.Sprintf(schemaRules, strings.ReplaceAll(s.name, "-", "_"), s.url, s.topic))))
	return s
}

// awaitOutput waits until consume prints each of the parts for a topic.
func (f *registryFixture) awaitOutput(topic string, parts ...string) {
	f.t.Helper()
	eventually(f.t, 2*time.Minute, func() string {
		n := endOffsets(f.t, f.brokers, topic).total()
		if n == 0 {
			return topic + " is empty"
		}
		out, problem, _ := f.command(f.t, "consume", topic, "--from-beginning", "--limit", fmt.Sprint(n))
		return missingText("consume", out+problem, parts...)
	})
}

func (f *registryFixture) setLevel(level string) {
	f.t.Helper()
	request, err := http.NewRequestWithContext(f.t.Context(), http.MethodPut,
		f.registry+"/config/"+f.topic+"-value", strings.NewReader(`{"compatibility":"`+level+`"}`))
	if err != nil {
		f.t.Fatal(err)
	}

	request.Header.Set("Content-Type", "application/json")
	response, err := http.DefaultClient.Do(request)
	if err != nil || response.Body.Close() != nil || response.StatusCode != http.StatusOK {
		f.t.Fatalf("setting the level: got %v, %v, want status 200", response, err)
	}
}

// valuesOf returns the values that a topic has under a key.
func (f *registryFixture) valuesOf(topic, key string) (values []string) {
	readTo(f.t, f.brokers, endOffsets(f.t, f.brokers, topic), func(r *kgo.Record) {
		if string(r.Key) == key {
			values = append(values, string(r.Value))
		}
	})
	return values
}

// deadLetterRow runs a consumer of the library, without a registry, until it has given up on the
// row with this id. It returns the dead letter's value.
func (f *registryFixture) deadLetterRow(id int) (value string) {
	dead := f.topic + "-dead"
	createTopic(f.t, f.brokers, dead)
	c, err := consumer.New(consumer.Config{
		Brokers:     []string{f.brokers},
		Topics:      []string{f.topic},
		Name:        f.topic,
		DeadLetters: dead,
		Retries:     1,
	})
	if err != nil {
		f.t.Fatal(err)
	}

	ctx, cancel := context.WithCancel(f.t.Context())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		err := c.Run(ctx, consumer.HandlerFunc(func(_ context.Context, batch []kafkasync.Message) (failed error) {
			for i := range batch {
				if got, err := consumer.ID[int](&batch[i]); err == nil && got == id {
					failed = errors.Join(failed, consumer.Failed(batch[i], errors.New("not wanted")))
				}
			}
			return failed
		}))
		if ctx.Err() == nil {
			f.t.Errorf("the consumer has ended: %v", err)
		}
	}()
	defer func() {
		cancel()
		<-ended
	}()

	eventually(f.t, 2*time.Minute, func() string {
		if values := f.valuesOf(dead, fmt.Sprint(id)); len(values) > 0 {
			value = values[0]
			return ""
		}
		return fmt.Sprintf("got no dead letter, want one; the consumer's status is %+v", c.Status())
	})
	return value
}

func TestSchemaRegistry_EveryMessageKindUsesFormatConfiguredForTable(t *testing.T) {
	tier.Set(t, tier.Kafka)
	t.Parallel()

	s := newRegistryFixture(t)
	s.away.Store(true)
	n := s.start(t)
	n.awaitState(t, "streaming")

	execute(t, s.url, "INSERT INTO products VALUES (2, 20)")
	n.awaitState(t, "waiting", "the schema registry at", "does not respond")
	s.away.Store(false)

	execute(t, s.url, "INSERT INTO variants VALUES (5, 7)", "DELETE FROM variants")
	s.awaitOutput(s.topic, `refreshed  public.products  1  {"id":1,"code":10}`, "ends a backfill",
		`created    public.products  2  {"id":2,"code":20}`, "delayed by 1s")
	s.awaitOutput(s.topic+"-variants", `deleted    public.variants  5  {"id":5}`, "5  tombstone")
	s.awaitOutput(s.topic+"-labels", `updated    public.labels  7  {"id":7}`)

	values := s.valuesOf(s.topic, "2")
	for _, got := range append(values, s.deadLetterRow(2)) {
		if want := values[0][:5] + "\x02\x04\x02\x28"; got != want || got[0] != 0 {
			t.Errorf("got the value %q, want %q in messages, delay messages and dead letters", got, want)
		}
	}

	s.setLevel("BACKWARD")
	execute(t, s.url, "DELETE FROM products WHERE id = 1", "TRUNCATE products",
		"ALTER TABLE products ALTER code TYPE text", "INSERT INTO products VALUES (3, '30')")
	s.awaitOutput(s.topic, `deleted    public.products  1  {"id":1,"code":null}`,
		`truncated  public.products  -  {"id":null,"code":null}`, `{"id":3,"code":30}`)

	out, _, _ := s.command(t, "check")
	checkContains(t, "check", out, "F01", "code changed from an integer to text",
		"the schema of public.labels is registered")

	execute(t, s.url, "INSERT INTO products VALUES (4, 'forty')")
	s.awaitStatusText(t, "a value of the field code does not fit")
	n.awaitState(t, "streaming")

	s.setLevel("NONE")
	s.awaitOutput(s.topic, `public.products  4  {"id":4,"code":"forty"}`)
}

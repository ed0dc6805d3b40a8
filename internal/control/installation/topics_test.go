package installation_test

import (
	"log/slog"
	"maps"
	"slices"
	"strconv"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/installation"
	"github.com/kafkasync/kafkasync/internal/control/installation/installationtest"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/kafka/scan"
	"github.com/kafkasync/kafkasync/raftstate/state"
	"github.com/kafkasync/kafkasync/sink"
	"github.com/kafkasync/kafkasync/source"
)

var (
	us           = scan.Writer{Installation: "us", Pipeline: "shop"}
	staging      = scan.Writer{Installation: "staging", Pipeline: "shop"}
	oldRelease   = scan.Writer{Pipeline: "shop"}
	otherProgram = scan.Writer{}
)

// topicsFixture is the pipeline shop of the installation "us". Its rule for public.events has
// shared: true.
type topicsFixture struct {
	*installation.Topics

	t     *testing.T
	kafka *installationtest.Kafka
	state *memoryState
	out   sink.Sink
}

func newTopicsFixture(t *testing.T) *topicsFixture {
	router, err := route.New("shop", []route.Rule{
		{Match: "public.event*", Topic: "{table}", Shared: true}, {Match: "public.*", Topic: "{table}"},
	}, route.Encoding{})
	if err != nil {
		t.Fatal(err)
	}

	f := &topicsFixture{t: t, kafka: newKafka(), state: newState("us")}
	f.out, _ = f.kafka.Messages.Open(t.Context())
	f.Topics = installation.NewTopics(installation.TopicsConfig{
		Pipeline: "shop", Pipelines: []string{"shop"}, Router: router, Name: f.state.newName(f.kafka),
		Raft: f.state, Reader: f.kafka, Logger: slog.New(slog.DiscardHandler),
	})
	return f
}

// write creates a topic, and appends one record of each writer.
func (f *topicsFixture) write(topic string, writers ...scan.Writer) {
	f.t.Helper()
	var msgs []kafkasync.Message
	for i, w := range writers {
		msgs = append(msgs, kafkasync.Message{
			Topic: topic, Key: []byte(strconv.Itoa(i)), Op: kafkasync.Updated, Installation: w.Installation, Pipeline: w.Pipeline,
		})
	}

	other, _ := f.kafka.Messages.Open(f.t.Context())
	f.must(other.EnsureTopicsExist(f.t.Context(), []string{topic}))
	f.must(other.Publish(f.t.Context(), msgs))
}

// start begins a run with the table of a topic.
func (f *topicsFixture) start(topic string) {
	f.t.Helper()
	found, err := f.out.FetchTopics(f.t.Context(), []string{topic})
	f.must(err)
	f.must(f.ClaimAtStart(f.t.Context(), f.out, []source.Coverage{{Table: "public." + topic}}, map[string]string{topic: found[0].ID}))
}

func (f *topicsFixture) mayPublish(topic string) bool {
	f.t.Helper()
	f.must(f.out.EnsureTopicsExist(f.t.Context(), []string{topic}))
	taken, err := f.ClaimFor(f.t.Context(), f.out, []kafkasync.Message{{Topic: topic, Table: "public." + topic}})
	f.must(err)
	return taken[topic] == nil
}

func (f *topicsFixture) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func TestTopics_PublishOnlyWhereNobodyElseHasWritten(t *testing.T) {
	const adopted, upgraded = state.InheritsUnlessForeign, state.InheritsAll

	for name, tt := range map[string]struct {
		writers             []scan.Writer
		expired, unreadable bool
		predecessors        []string
		inheritance         state.Inheritance
		want                bool
	}{
		"empty":                         {want: true},
		"another program's":             {writers: []scan.Writer{otherProgram}},
		"another installation's":        {writers: []scan.Writer{staging}},
		"an old release's":              {writers: []scan.Writer{oldRelease}},
		"a mirror of ours":              {writers: []scan.Writer{us, us}, want: true},
		"ours and another program's":    {writers: []scan.Writer{us, us, us, otherProgram}},
		"expired records":               {writers: []scan.Writer{us}, expired: true},
		"unreadable":                    {writers: []scan.Writer{us}, unreadable: true},
		"a predecessor's":               {writers: []scan.Writer{staging, oldRelease}, predecessors: []string{"", "staging"}, want: true},
		"adopted, with expired records": {writers: []scan.Writer{staging}, expired: true, inheritance: adopted, want: true},
		"adopted, and unreadable":       {writers: []scan.Writer{staging}, unreadable: true, inheritance: adopted, want: true},
		"adopted, another program's":    {writers: []scan.Writer{otherProgram}, inheritance: adopted},
		"in use at the upgrade":         {writers: []scan.Writer{otherProgram}, inheritance: upgraded, want: true},
	} {
		t.Run(name, func(t *testing.T) {
			f := newTopicsFixture(t)
			f.state.predecessors = tt.predecessors
			f.state.inheritance = tt.inheritance

			f.write("products", tt.writers...)
			f.write("later", tt.writers...)
			if tt.expired {
				f.kafka.Expire("products")
				f.kafka.Expire("later")
			}
			if tt.unreadable {
				f.kafka.Fail(installationtest.Failures{Read: errDenied})
			}

			f.start("products")
			if got := f.mayPublish("products"); got != tt.want || f.state.Claim("products").Granted != tt.want {
				t.Errorf("at the start: got %t and the claims %v, want %t", got, f.state.Claims(), tt.want)
			}

			want := tt.want && tt.inheritance == state.InheritsNothing
			if got := f.mayPublish("later"); got != want || f.state.inheritance != state.InheritsNothing {
				t.Errorf("a later table: got %t and the inheritance %q, want %t and none", got, f.state.inheritance, want)
			}
		})
	}
}

func TestTopics_SharedNeedsNoClaim(t *testing.T) {
	f := newTopicsFixture(t)
	f.write("events", otherProgram)
	f.write("events_later", otherProgram)

	f.start("events")
	if !f.mayPublish("events") || !f.mayPublish("events_later") {
		t.Errorf("got the taken topics %q, want none", f.Taken())
	}
}

func TestTopics_ClaimLastsAsLongAsTopicID(t *testing.T) {
	f := newTopicsFixture(t)
	f.write("products")
	f.start("products")

	f.write("products", otherProgram)
	f.start("products")
	if !f.mayPublish("products") {
		t.Error("got a taken topic, want the claim to outlast a later writer")
	}

	f.kafka.Messages.DropTopic("products")
	f.write("products", otherProgram)
	f.start("products")
	if f.mayPublish("products") {
		t.Error("got a claim of the topic that another program has recreated, want none")
	}

	f.must(f.Adopt(t.Context(), f.Taken()))
	f.start("products")
	if !f.mayPublish("products") {
		t.Error("got a taken topic after its adoption, want a claim")
	}
}

func TestTopics_OutageDecidesNothing(t *testing.T) {
	f := newTopicsFixture(t)
	f.write("products", us)
	f.kafka.Fail(installationtest.Failures{Read: errUnreachable})

	_, claimErr := f.ClaimFor(t.Context(), f.out, []kafkasync.Message{{Topic: "products", Table: "public.products"}})
	_, findErr := f.FindOtherWriters(t.Context(), []string{"public.products"})
	if claimErr == nil || findErr == nil || len(f.Taken()) > 0 {
		t.Errorf("got %v, %v and the taken topics %q, want two errors and none", claimErr, findErr, f.Taken())
	}
}

func TestFindOtherWriters_SeesOneMessageInAnyPartition(t *testing.T) {
	f := newTopicsFixture(t)
	ours := slices.Repeat([]scan.Writer{us}, 60)
	tables := []string{"public.alone", "public.events"}
	want := map[string]pipeline.OtherWriters{}

	f.write("alone", append(ours, otherProgram)...)
	f.write("events", staging)
	for at := range 6 { // each key has its own partition
		topic := "moved" + strconv.Itoa(at)
		f.write(topic, slices.Insert(slices.Clone(ours), at, staging)...)
		tables = append(tables, "public."+topic)
		want["public."+topic] = pipeline.SomeOtherWriter
	}

	got, err := f.FindOtherWriters(t.Context(), tables)
	if err != nil || !maps.Equal(got, want) {
		t.Errorf("got %v and %v, want %v", got, err, want)
	}

	f.kafka.Fail(installationtest.Failures{Read: errDenied})
	got, err = f.FindOtherWriters(t.Context(), tables[:1])
	if err != nil || got[tables[0]] != pipeline.UnknownWriters {
		t.Errorf("without the Read ACL: got %v and %v, want unknown writers", got, err)
	}
}

func TestForgetDeletedTopics_KeepsOtherClaims(t *testing.T) {
	f := newTopicsFixture(t)
	if !f.mayPublish("kept") || !f.mayPublish("deleted") {
		t.Fatal("got a taken topic, want two claims")
	}

	f.kafka.Messages.DropTopic("deleted")
	f.must(installation.ForgetDeletedTopics(t.Context(), f.state, f.kafka))

	if got := slices.Collect(maps.Keys(f.state.Claims())); !slices.Equal(got, []string{"kept"}) {
		t.Errorf("got the claims of %q, want that of kept", got)
	}
}

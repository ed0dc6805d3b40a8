package web_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/web"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/internal/lib/histogram"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/internal/store/condition/conditiontest"
	"github.com/kafkasync/kafkasync/source"
)

// publicTexts are the text fields that need no token. Each is a name, a state or a position.
const publicTexts = `
	Cluster.ID Cluster.Leader Node.ID Node.Role Problem.ID UnconfirmedProblem.ID UnconfirmedProblem.ForVisitors
	Event.Kind Event.Pipeline Event.Store Event.OtherStores Event.ForVisitors
	Consumer.Group ConsumerTopic.Topic ExpiredConsumer.Group ExpiredConsumer.Cause ExpiredConsumer.Topics
	StalledMessage.Topic DeadLetters.Topic
	UncheckedConsumers.Denied
	Pipeline.Name Pipeline.State Pipeline.Holder Pipeline.Position Pipeline.Slot Pipeline.Tables
	Pipeline.TableCounts Pipeline.Topics Pipeline.TouchesOnly Pipeline.ChangesPerSecond
	UncapturedTable.Table Delay.Topic DelayMetrics.Topic
	Gap.Pipeline Gap.Table Gap.From Gap.To Gap.Kind Notice.Pipeline Notice.Table
	Repair.Pipeline Repair.Table Repair.From Repair.To Repair.State
	Backfill.Pipeline Backfill.Table Backfill.For Backfill.Why Backfill.State Consumer.Rebuild
	WithheldDeletes.ID WithheldDeletes.Kind WithheldDeletes.Pipeline WithheldDeletes.Store WithheldDeletes.Tables
	WithheldDeletes.Condition WithheldDeletes.Why
	Store.Name Store.Pipeline Store.Table Store.Kind Store.Target Store.Generation Store.State
	Store.Updates Store.WaitingFor Store.StaleStage StoreTenants.Failing StoreTenants.Uncaptured
	Condition.Kind Condition.Subject Condition.Effect Condition.Generation Condition.Tenants
	Condition.Part Condition.Names Condition.Title Condition.Example Condition.Affects Condition.Tables Condition.Stores
	StoreTable.Name StoreTable.Mode Advice.Kind DeferredRows.Column
	Reconciliation.HeldTenants Damage.State Verification.Omitted
	Snapshot.Name Snapshot.Published Snapshot.Restarts TableOp.Table`

// marker matches what fill puts into a text, and captures the field's name.
var marker = regexp.MustCompile(`zq_(\w+\.\w+)_qz`)

// filled returns a value in which no field is zero, and each text is a marker.
func filled[T any]() (value T) {
	fill(reflect.ValueOf(&value).Elem(), "")
	return value
}

func fill(v reflect.Value, field string) {
	switch kind := v.Kind(); {
	case v.Type() == reflect.TypeFor[time.Time]():
		v.Set(reflect.ValueOf(time.Date(2026, 3, 4, 5, 6, 7, 0, time.UTC)))
	case v.Type() == reflect.TypeFor[histogram.Histogram]():
		v.Set(reflect.ValueOf(histogram.Histogram{Bounds: []float64{1}, Counts: []uint64{1, 1}}))
	case v.Type() == reflect.TypeFor[error]():
		v.Set(reflect.ValueOf(fmt.Errorf("zq_%s_qz", field)))
	case kind == reflect.String:
		v.SetString("zq_" + field + "_qz")
	case kind == reflect.Bool:
		v.SetBool(true)
	case kind == reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fill(v.Elem(), field)
	case kind == reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fill(v.Index(0), field)
	case kind == reflect.Array:
		fill(v.Index(0), field)
	case kind == reflect.Map:
		key, value := reflect.New(v.Type().Key()).Elem(), reflect.New(v.Type().Elem()).Elem()
		fill(key, field)
		fill(value, field)
		v.Set(reflect.MakeMap(v.Type()))
		v.SetMapIndex(key, value)
	case kind == reflect.Struct:
		for i := range v.NumField() {
			if f := v.Type().Field(i); f.IsExported() {
				fill(v.Field(i), v.Type().Name()+"."+f.Name)
			}
		}
	default: // a number; any other kind panics, until it has a case
		v.Set(reflect.ValueOf(1).Convert(v.Type()))
	}
}

// startFilledServer serves a status, events and metrics in which every field is set.
func startFilledServer(t *testing.T, cfg web.Config) string {
	t.Helper()
	r := &reporter{status: filled[api.Status](), events: filled[[]api.Event](), letters: filled[[]api.DeadLetter]()}

	metrics := web.NewMetrics(func() bool { return true },
		filled[[]pipeline.Snapshot], filled[map[string]api.PipelineMetrics], filled[[]api.DelayMetrics])
	metrics.Consumers = filled[[]api.Consumer]
	metrics.ExpiredConsumers = filled[[]api.ExpiredConsumer]
	metrics.WorkingMembers = func() map[string]bool { return map[string]bool{"a": true} }

	registry := prometheus.NewRegistry()
	registry.MustRegister(metrics, web.StoreMetrics(filled[[]api.Store]))
	return startServer(t, cfg, r, registry)
}

// shownTexts returns the names of the text fields that any route shows.
func shownTexts(t *testing.T, url string, prepare func(*http.Request)) []string {
	t.Helper()
	shown := map[string]bool{}

	for _, path := range []string{
		"/", "/tables", "/tables?tables=all", "/store?name=zq_Store.Name_qz", "/events", "/metrics", "/healthz", "/readyz",
		"/api/status", "/api/status?tables=summary", "/api/backfills", "/api/stores", "/api/events",
		"/consumers", "/consumer?name=zq_Consumer.Group_qz", "/backfills", "/deletes", "/api/deletes",
	} {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url+path, http.NoBody)
		if err != nil {
			t.Fatal(err)
		}
		prepare(req)

		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		body, err := io.ReadAll(resp.Body)
		resp.Body.Close()
		if err != nil || resp.StatusCode != http.StatusOK {
			t.Fatalf("%s: got %d, %v and %s, want 200", path, resp.StatusCode, err, body)
		}

		for _, match := range marker.FindAllStringSubmatch(string(body), -1) {
			shown[match[1]] = true
		}
	}
	return slices.Sorted(maps.Keys(shown))
}

func without(all, others []string) []string {
	return slices.DeleteFunc(slices.Clone(all), func(one string) bool { return slices.Contains(others, one) })
}

func TestRequestWithoutToken_GetsOnlyListedTexts(t *testing.T) {
	withToken := startFilledServer(t, web.Config{Token: "s3cret"})

	for name, tt := range map[string]struct {
		url     string
		prepare func(*http.Request)
	}{
		"no token":             {withToken, func(*http.Request) {}},
		"wrong token":          {withToken, func(r *http.Request) { r.Header.Set("Authorization", "Bearer wrong") }},
		"DNS rebinding":        {withToken, func(r *http.Request) { r.Host = "another-site.example" }},
		"node without a token": {startFilledServer(t, web.Config{}), func(r *http.Request) { r.SetBasicAuth("", "") }},
	} {
		t.Run(name, func(t *testing.T) {
			got, want := shownTexts(t, tt.url, tt.prepare), strings.Fields(publicTexts)

			if leaked := without(got, want); len(leaked) > 0 {
				t.Errorf("got %v, want them hidden", leaked)
			}
			if missing := without(want, got); len(missing) > 0 {
				t.Errorf("got no %v, want them shown", missing)
			}
		})
	}
}

func TestRequestWithToken_GetsEveryText(t *testing.T) {
	url := startFilledServer(t, web.Config{Token: "s3cret"})

	event := filled[api.Event]()
	event.ForVisitors = "" // it only stands in for Text

	text, err := json.Marshal([]any{filled[api.Status](), event})
	if err != nil {
		t.Fatal(err)
	}
	var want []string
	for _, match := range marker.FindAllStringSubmatch(string(text), -1) {
		if !strings.HasSuffix(match[1], ".Steps") { // they only repeat Fix
			want = append(want, match[1])
		}
	}

	// A request without a token must not have changed what the node holds.
	shownTexts(t, url, func(*http.Request) {})

	for _, authorization := range []string{"Bearer s3cret", basicAuth("s3cret")} {
		got := shownTexts(t, url, func(r *http.Request) { r.Header.Set("Authorization", authorization) })
		if missing := without(want, got); len(missing) > 0 {
			t.Errorf("with %q: got no %v, want them shown", authorization, missing)
		}
	}
}

// A hidden count would read as 0, so a new one must be listed, or be named here as row data.
func TestRequestWithoutToken_GetsEveryNumberFlagAndTime(t *testing.T) {
	url := startFilledServer(t, web.Config{Token: "s3cret"})
	measurement := regexp.MustCompile(`"\w+": (1|true|"2026-)`)
	describesText := regexp.MustCompile(`"(verbatim|step|opaque|redacted)": true`)

	for _, path := range []string{"/api/status", "/api/events"} {
		measurements := func(authorization string) []string {
			body := request(t, http.MethodGet, url+path, authorization).body
			return measurement.FindAllString(describesText.ReplaceAllString(body, ""), -1)
		}

		if got, want := measurements(""), measurements("Bearer s3cret"); !slices.Equal(got, want) || len(want) == 0 {
			t.Errorf("%s: got %d values, want %d, also %v", path, len(got), len(want), without(want, got))
		}
	}
}

// statusWithoutToken returns the status and the overview page that a request without a token gets.
func statusWithoutToken(t *testing.T, status api.Status) (public api.Status, page string) {
	t.Helper()
	url := startServer(t, web.Config{Token: "s3cret"}, &reporter{status: status}, prometheus.NewRegistry())

	if err := json.Unmarshal([]byte(request(t, http.MethodGet, url+"/api/status", "").body), &public); err != nil {
		t.Fatal(err)
	}
	return public, request(t, http.MethodGet, url, "").body
}

func TestRequestWithoutToken_StillTellsTroubleFromHealth(t *testing.T) {
	failure := api.LastErrorOf(&kafkasync.Fault{What: "row ann is broken", Fix: "delete ann"})
	pause := api.LastErrorOf(&kafkasync.Fault{Kind: faultkind.Paused, What: "paused by an operator", Fix: "resume it"})
	got, page := statusWithoutToken(t, api.Status{
		Pipelines: []api.Pipeline{
			{Name: "well", State: "streaming"},
			{Name: "broken", State: "stopped", LastError: failure},
			{Name: "resting", State: "waiting", LastError: pause, PausedSince: new(time.Now())},
		},
		Backfills: []api.Backfill{{ID: 1}, {ID: 2, Where: "name = 'ann'", LastError: failure}},
		Gaps:      []api.Gap{{Kind: source.GapInitial, Cause: source.CauseInitialSnapshot}, {Cause: "ann"}},
	})

	if well, broken := got.Pipelines[0], got.Pipelines[1]; well.LastError != (api.LastError{}) || broken.Error == "" || broken.Fault == nil {
		t.Errorf("got %+v and %+v, want an error only for the second", well, broken)
	}
	if b := got.Backfills; b[0].Where != "" || b[1].Where == "" {
		t.Errorf("got %+v, want a condition only for the second", b)
	}
	if g := got.Gaps; !g[0].IsInitialSnapshot() || g[0].Cause != source.CauseInitialSnapshot || g[1].Cause != api.Hidden {
		t.Errorf("got %+v, want an initial snapshot with its cause, and a hidden cause", g)
	}

	for _, want := range []string{"Pipeline broken has stopped", "Log in to see it", "has been paused by an operator", "Resume resting"} {
		if !strings.Contains(page, want) {
			t.Errorf("got the page %s, want %q", page, want)
		}
	}
	if strings.Contains(page, "Also affects") {
		t.Errorf("got the page %s, want no common cause of the pipeline and the backfill", page)
	}
}

func TestRequestWithoutToken_GetsSentencesOfListedConditionsOnly(t *testing.T) {
	var withSentences []condition.Kind

	for _, kind := range conditiontest.Kinds(t, "../../..") {
		c := condition.Condition{Kind: kind, Effect: condition.Blocks, Text: filled[condition.Text]()}
		c.Opaque = false
		store := api.Store{Name: "search"}
		store.SetConditions(condition.Set{c})

		public, page := statusWithoutToken(t, api.Status{Stores: []api.Store{store}})
		if got := public.Stores[0]; got.Conditions.OfKind(kind) == nil || (got.Error == "") != (store.Error == "") {
			t.Errorf("%s: got %+v, want the condition, and an error if it stops the store", kind, got)
		}

		for _, match := range marker.FindAllStringSubmatch(fmt.Sprint(public, page), -1) {
			if !slices.Contains([]string{"Text.What", "Text.Risk", "Text.Fix"}, match[1]) {
				t.Errorf("%s: got %s, want it hidden", kind, match[1])
			}
			withSentences = append(withSentences, kind)
		}
	}

	slices.Sort(withSentences)
	const want = "[configs-differ damage differs drift failing-tenants held-deletes invalid-config lag no-process paused rejected removed " +
		"throttled uncaptured-tenants]"
	if got := fmt.Sprint(slices.Compact(withSentences)); got != want {
		t.Errorf("got the sentences of %s, want those of %s", got, want)
	}
}

func TestRequestWithoutToken_ReadsWhatIsWrong(t *testing.T) {
	failure := func(kind kafkasync.FaultKind) api.LastError {
		return api.LastErrorOf(&kafkasync.Fault{Kind: kind, What: "at 10.0.0.1", Fix: "see 10.0.0.1", Err: errors.New("from 10.0.0.1")})
	}

	got, page := statusWithoutToken(t, api.Status{
		Cluster: api.Cluster{Nodes: []api.Node{{ID: "a", LastError: failure(faultkind.NodeSilent)}}},
		Pipelines: []api.Pipeline{
			{Name: "shop", State: "waiting", LastError: failure(faultkind.KafkaUnreachable)},
			{Name: "billing", State: "stopped", LastError: failure("")},
		},
		Problems: []api.Problem{{ID: "node/a/error", Text: "Node a at 10.0.0.1"}},
	})

	for _, want := range []string{
		"Node a does not respond", "Pipeline shop is waiting: Kafka is unreachable",
		"Pipeline billing has stopped: an error has occurred",
	} {
		if !strings.Contains(page, want) {
			t.Errorf("got the page %s, want %q", page, want)
		}
	}
	if got.Problems[0].Text != "Node a does not respond" || got.Pipelines[0].Fault.What != "Kafka is unreachable" {
		t.Errorf("got %+v and %+v, want the same headlines in the JSON", got.Problems, got.Pipelines[0].Fault)
	}
	if text, err := json.Marshal(got); err != nil || strings.Contains(string(text)+page, "10.0.0.1") {
		t.Errorf("got %s, %v and the page %s, want no address", text, err, page)
	}
}

func TestRequestWithoutToken_GetsSentencesOfListedFaultsOnly(t *testing.T) {
	source, err := os.ReadFile("../../lib/faultkind/faultkind.go")
	if err != nil {
		t.Fatal(err)
	}

	var withSentences []string
	for _, declared := range regexp.MustCompile(`FaultKind = "(.+?)"`).FindAllStringSubmatch(string(source), -1) {
		kind := declared[1]
		fault := filled[kafkasync.Fault]()
		fault.Kind = kafkasync.FaultKind(kind)
		fault.Verbatim = false

		node := api.Node{ID: "a", LastError: api.LastErrorOf(&fault)}
		public, page := statusWithoutToken(t, api.Status{Cluster: api.Cluster{Nodes: []api.Node{node}}})
		text, err := json.Marshal(public)
		if err != nil || public.Cluster.Nodes[0].Error == api.Hidden {
			t.Errorf("%s: got %s and %v, want a headline", kind, text, err)
		}

		for _, match := range marker.FindAllStringSubmatch(string(text)+page, -1) {
			if !slices.Contains([]string{"Fault.Cause", "Fault.Risk", "Fault.Fix"}, match[1]) {
				t.Errorf("%s: got %s, want it hidden", kind, match[1])
			}
			withSentences = append(withSentences, kind)
		}
	}

	slices.Sort(withSentences)
	const want = "[dropped node-has-two-tokens node-not-joined node-refused node-restarts node-stuck partly-upgraded paused removed]"
	if got := fmt.Sprint(slices.Compact(withSentences)); got != want {
		t.Errorf("got the sentences of %s, want those of %s", got, want)
	}
}

// troubledStatus returns a filled status that has each kind of condition of the cluster. With
// failing, its errors and its longest lists hide some of those.
func troubledStatus(failing bool) api.Status {
	s := filled[api.Status]()
	s.Conditions = nil

	p := &s.Pipelines[0]
	p.LagSeconds = 100
	s.Consumers[0].IdleSeconds = 1000
	s.Consumers[0].Stalled.Failing = failing
	s.ExpiredConsumers[0].Rebuilding = false
	s.Delays[0].Lost = 2
	s.Delays[0].LateSeconds = 100
	s.Backfills[0].Ended = nil
	s.Gaps[0].Closing = false
	s.Gaps[0].Fault = nil

	if failing {
		p.Uncaptured = append(p.Uncaptured, p.Uncaptured[0])
		s.Backfills = append(s.Backfills, s.Backfills[0])
		s.Backfills[1].ID = 2
		s.Backfills[1].For = ""
		return s
	}

	p.LastError = api.LastError{}
	s.Delays[0].LastError = api.LastError{}
	s.Backfills[0].Ended = new(time.Now())
	s.Pipelines = append(s.Pipelines, api.Pipeline{Name: "a", State: "streaming"}, api.Pipeline{Name: "b", State: "starting", LagSeconds: 100})
	return s
}

// The titles of conditions and some of their fixes are public, so they must be built from public
// fields.
func TestRequestWithoutToken_GetsOnlyListedTextsInConditions(t *testing.T) {
	seen := map[condition.Kind]bool{}

	for _, failing := range []bool{false, true} {
		public, page := statusWithoutToken(t, troubledStatus(failing))
		for _, c := range public.Conditions {
			seen[c.Kind] = true
		}

		for _, match := range marker.FindAllStringSubmatch(fmt.Sprint(public.Conditions, public.Problems, page), -1) {
			if !slices.Contains(strings.Fields(publicTexts), match[1]) {
				t.Errorf("got %s, want it hidden", match[1])
			}
		}
	}

	for _, kind := range conditiontest.ClusterKinds(t, "../../..") {
		if !seen[kind] {
			t.Errorf("got no condition of the kind %s, want troubledStatus to cause one", kind)
		}
	}
}

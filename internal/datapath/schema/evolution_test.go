package schema

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/sr"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
)

func TestRegistry_RejectsLogicalTypeChangeUnlessCompatibilityIsNone(t *testing.T) {
	tier.Set(t, tier.Kafka)
	for name, c := range map[string]struct {
		from, to source.Type
		value    string
		refused  bool
	}{
		"scale":             {source.DecimalType(10, 2), source.DecimalType(12, 4), "9.9000", true},
		"date to timestamp": {typed(source.TypeDate), typed(source.TypeTimestamp), "2026-11-21T10:50:00Z", true},
		"integer to time":   {number, typed(source.TypeTime), "10:50:00", true},
		"precision":         {source.DecimalType(10, 2), source.DecimalType(12, 2), "9.90", false},
		"text to date":      {words, typed(source.TypeDate), "2026-11-21", false},
	} {
		t.Run(name, func(t *testing.T) {
			g := newRegistryProxy(t)
			topic := devtest.Topic(t)
			before, after := payloadOf(route.Avro, topic, c.from), payloadOf(route.Avro, topic, c.to)
			g.roundTrip(g.registry(), before, source.Value{Kind: source.Null})
			g.setCompatibility(before, sr.CompatBackward)

			if c.refused {
				wantContains(t, g.findings(after), "F02 error", "would misread the field a")
				g.roundTrip(g.registry(), after, source.Value{Kind: source.Null})
				wantContains(t, g.findings(before), "F02 ok", "is registered under subject")
				g.setCompatibility(after, sr.CompatNone)
			}

			wantContains(t, g.roundTrip(g.registry(), after, value(source.Text, c.value)), c.value)
			wantContains(t, g.findings(after), "F02 ok", "is registered under subject")
		})
	}
}

func TestAvro_NullableUnionsHaveTwoBranches(t *testing.T) {
	tier.Set(t, tier.Kafka)
	g := newRegistryProxy(t)
	p := payloadOf(route.Avro, devtest.Topic(t), typed(source.TypeDate), source.DecimalType(4, 2),
		typed(source.TypeUnsigned))
	p.Format.Nullable = true
	s, err := FromPayloadLayout(p)
	if err != nil || strings.Contains(s.Text(), `"string"`) {
		t.Fatalf("got %s and %v, want no text branch", s.Text(), err)
	}

	largest := value(source.BigInt, "18446744073709551615")
	wantContains(t, g.roundTrip(g.registry(), p, value(source.Text, "2026-11-21"), value(source.Text, "9.90"), largest),
		`{"a":"2026-11-21","b":"9.90","c":"18446744073709551615"}`)
	wantContains(t, g.roundTrip(g.registry(), p, value(source.Text, "0000-00-00"), value(source.Text, "NaN"), one),
		`{"a":null,"b":null,"c":"1"}`)
	g.setCompatibility(p, sr.CompatBackward)
	wantContains(t, g.findings(p), "F02 ok", "is registered under subject")

	p.Types[1] = source.DecimalType(6, 4) // a value of the refused type is not one that its own type cannot hold
	wantContains(t, g.roundTrip(g.registry(), p, value(source.Text, "2026-11-21"), value(source.Text, "9.9000"), one),
		"wait: ", "a value of the field b does not fit")
}

// fakeConfluent scripts the responses that Confluent's registry gives and Apicurio does not. It has
// one subject, at level BACKWARD.
type fakeConfluent struct {
	mu        sync.Mutex
	latest    string
	ruleSet   string // JSON; "": none
	rejection int    // the error_code for a registration
	conflict  string // with a version before the latest
}

func (c *fakeConfluent) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	c.mu.Lock()
	defer c.mu.Unlock()
	answer := map[string]any{"id": 1, "compatibilityLevel": "BACKWARD", "is_compatible": true, "schema": c.latest}
	switch path := r.URL.Path; {
	case path == "/schemas/types":
		_, _ = w.Write([]byte("[]"))
		return
	case strings.HasPrefix(path, "/compatibility/"):
		if c.conflict != "" && strings.HasSuffix(path, "/versions") && r.URL.Query().Get("verbose") == "true" {
			answer["is_compatible"], answer["messages"] = false, []string{c.conflict}
		}
	case r.Method == http.MethodPost && c.rejection != 0:
		w.WriteHeader(c.rejection / 100)
		answer["error_code"] = c.rejection
	case r.Method == http.MethodPost:
		var posted struct{ Schema string }
		_ = json.NewDecoder(r.Body).Decode(&posted)
		c.latest = posted.Schema
	case c.ruleSet != "":
		answer["ruleSet"] = json.RawMessage(c.ruleSet)
	}
	_ = json.NewEncoder(w).Encode(answer)
}

// checkAndEncode returns the findings for a payload, the bytes of a row without their header or its
// error, and the subject's latest version then.
func (c *fakeConfluent) checkAndEncode(
	t *testing.T, p *route.PayloadLayout, row ...source.Value,
) (findings, written, latest string) {
	t.Helper()
	server := httptest.NewServer(c)
	r, err := New(Config{URL: server.URL}, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}

	for _, f := range r.Check(t.Context(), []route.PayloadLayout{*p}) {
		findings += fmt.Sprintf("%s %s %s; %s\n", f.ID, f.Severity, f.What, f.Fix)
	}

	var out []byte
	e, err := r.Encoder(t.Context(), p)
	if err == nil {
		out, err = e.Append(nil, row)
	}
	server.Close()
	if err != nil {
		return findings, err.Error(), c.latest
	}
	return findings, string(out[headerSize:]), c.latest
}

const protoHead = `syntax = "proto3"; package kafkasync; `

func TestProtobuf_KeepsFieldNumbersInSchemaWithOptions(t *testing.T) {
	c := &fakeConfluent{latest: protoHead + `import "shop/meta.proto"; option java_package = "com.shop;v1"; option (shop.owner) = {team: "a"};
		/* ids; */ message t { option deprecated = true; reserved 5 to 6, 4; reserved "old";
			optional string gone = 1; optional string a = 3 [(shop.tag) = {names: ["x"]}]; // } }
		}`}
	_, written, latest := c.checkAndEncode(t, payloadOf(route.Protobuf, "t", words, words), two, two)

	wantContains(t, latest, `option java_package = "com.shop;v1";`, "reserved 5 to 6 , 4;", "gone = 1;", "a = 3;",
		"b = 7;")
	if want := "\x00\x1a\x03two\x3a\x03two"; written != want || strings.Contains(latest, "(shop.") {
		t.Errorf("got %q in\n%s\nwant %q, and no option that needs an import", written, latest, want)
	}
	if s, ok := Parse(route.Protobuf, latest); !ok || len(s.fields) != 3 {
		t.Errorf("got unparsable text, want a schema of 3 fields:\n%s", latest)
	}
}

func TestProtobuf_DoesNotRenumberFieldsOfAnotherProgramsSchema(t *testing.T) {
	theirs := protoHead + `message t { string gone = 1; repeated string a = 2; }`
	findings, written, latest := (&fakeConfluent{latest: theirs}).checkAndEncode(t,
		payloadOf(route.Protobuf, "t", words), two)
	wantContains(t, findings, "F02 error", "gone = 1")
	wantContains(t, written, "cannot be registered")
	wantContains(t, latest, theirs)

	_, _, latest = (&fakeConfluent{latest: protoHead + `message t { string a = 1; }`}).checkAndEncode(t,
		payloadOf(route.Protobuf, "t", words), two)
	wantContains(t, latest, "optional string a = 1;")
}

func TestProtobuf_HandlesSnakeAndCamelCaseNameCollision(t *testing.T) {
	theirs, p := protoHead+`message t { optional string userId = 1; }`, payloadOf(route.Protobuf, "t", words, words)
	p.Names = []string{"name", "user_id"}
	findings, written, latest := (&fakeConfluent{latest: theirs}).checkAndEncode(t, p, value(source.Text, "n"), two)
	if strings.Contains(findings, "warning") || written != "\x00\x12\x01n\x0a\x03two" ||
		strings.Contains(latest, "user_id") {
		t.Errorf("got %s and %q in\n%s\nwant the renamed column in its former field", findings, written, latest)
	}

	p.Names = []string{"user_id", "userId"}
	findings, written, _ = (&fakeConfluent{latest: theirs}).checkAndEncode(t, p, value(source.Text, "n"), two)
	wantContains(t, findings, "F02 warning", "userId and user_id")
	wantContains(t, written, "\x12\x01n\x0a\x03two")
}

func TestRegistry_SuggestedRemedyMatchesReasonForRejectingSchema(t *testing.T) {
	first, _ := FromPayloadLayout(payloadOf(route.Avro, "t", number))
	p := payloadOf(route.Avro, "t", number, words)
	for code, fix := range map[int]string{
		40901: `"NONE"`, 42201: "rename or omit", 42205: "READWRITE", 42209: "fewer columns",
	} {
		_, written, _ := (&fakeConfluent{latest: first.Text(), rejection: code}).checkAndEncode(t, p, one, two)
		wantContains(t, written, fix)
		if code != 40901 && strings.Contains(written, "NONE") {
			t.Errorf("%d: got %s, want no advice to switch compatibility off", code, written)
		}
	}

	findings, _, _ := (&fakeConfluent{latest: first.Text(), conflict: "version 1 had b as an int"}).checkAndEncode(t, p,
		one, two)
	wantContains(t, findings, "F02 error", "version 1 had b as an int")
}

func TestRegistry_RejectsSubjectWithEncryptionRule(t *testing.T) {
	p := payloadOf(route.Avro, "t", words)
	s, _ := FromPayloadLayout(p)

	for rule, want := range map[string]string{
		`"kind":"TRANSFORM","mode":"WRITEREAD"`:                 `the schema registry rule "pii"`,
		`"kind":"TRANSFORM","mode":"WRITEREAD","disabled":true`: "two",
		`"kind":"TRANSFORM","mode":"READ"`:                      "two",
	} {
		ruleSet := `{"domainRules":[{"name":"pii","type":"ENCRYPT",` + rule + `}]}`
		_, written, _ := (&fakeConfluent{latest: s.Text(), ruleSet: ruleSet}).checkAndEncode(t, p, two)
		wantContains(t, written, want)
	}
}

func FuzzParseProtobuf_RoundTrips(f *testing.F) {
	f.Add(protoHead + `option go_package = "a"; message t { reserved 2 to 9; optional bool a = 1 [json_name = "b"]; }`)
	f.Add(`message t { /* } */ option (a) = { b: "}" }; }} "`)
	f.Fuzz(func(t *testing.T, text string) {
		latest, ok := Parse(route.Protobuf, text)
		if !ok {
			return
		}
		wanted, _ := FromPayloadLayout(payloadOf(route.Protobuf, "t", words, number))
		next := wanted.nextVersionAfter(latest)
		if again, ok := Parse(route.Protobuf, next.Text()); !ok || wanted.describeChanges(again) != "" {
			t.Errorf("got a schema that reads back differently, want a round trip:\n%s", next.Text())
		}
	})
}

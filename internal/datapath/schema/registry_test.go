package schema

import (
	"encoding/pem"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/sr"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
)

func TestMain(m *testing.M) { devtest.Main(m) }

// registryProxy fronts the real registry with TLS and authentication.
type registryProxy struct {
	t        *testing.T
	cfg      Config
	down     atomic.Bool
	requests atomic.Int64
	log      strings.Builder
}

func newRegistryProxy(t *testing.T) *registryProxy {
	t.Helper()
	behind, err := url.Parse(devtest.Registry(t).URL())
	if err != nil {
		t.Fatal(err)
	}

	g, proxy := &registryProxy{t: t}, httputil.NewSingleHostReverseProxy(behind)
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		g.requests.Add(1)
		name, password, _ := r.BasicAuth()
		switch {
		case g.down.Load():
			panic(http.ErrAbortHandler)
		case name+":"+password != "cdc:s3cret" && r.Header.Get("Authorization") != "Bearer t0ken":
			http.Error(w, "who is there?", http.StatusUnauthorized)
		default:
			r.Header.Del("Authorization")
			proxy.ServeHTTP(w, r)
		}
	}))
	t.Cleanup(server.Close)

	g.cfg = Config{URL: server.URL, Username: "cdc", Password: "s3cret", CA: filepath.Join(t.TempDir(), "ca.pem")}
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	if err := os.WriteFile(g.cfg.CA, ca, 0o600); err != nil {
		t.Fatal(err)
	}
	return g
}

// registry returns the registry of a process that has just started.
func (rp *registryProxy) registry() *Registry {
	rp.t.Helper()
	r, err := New(rp.cfg, slog.New(slog.NewTextHandler(&rp.log, nil)))
	if err != nil {
		rp.t.Fatal(err)
	}
	return r
}

func (rp *registryProxy) setCompatibility(p *route.PayloadLayout, level sr.CompatibilityLevel) {
	rp.t.Helper()
	got := rp.registry().client.api.SetCompatibility(rp.t.Context(), sr.SetCompatibility{Level: level}, Subject(p))
	if got[0].Err != nil {
		rp.t.Fatal(got[0].Err)
	}
}

// roundTrip encodes a row and decodes it with the schema that its value names. It returns the JSON,
// or the error with its class.
func (rp *registryProxy) roundTrip(r *Registry, p *route.PayloadLayout, row ...source.Value) string {
	rp.t.Helper()
	e, err := r.Encoder(rp.t.Context(), p)
	if err != nil {
		return fmt.Sprintf("%s: %v", kafkasync.ClassOf(err), err)
	}
	return rp.roundTripWith(e, row...)
}

func (rp *registryProxy) roundTripWith(e route.Encoder, row ...source.Value) string {
	rp.t.Helper()
	written, err := e.Append(nil, row)
	if err != nil {
		return fmt.Sprintf("%s: %v", kafkasync.ClassOf(err), err)
	}

	reader, err := NewReader(Config{URL: devtest.Registry(rp.t).URL()})
	if err != nil {
		rp.t.Fatal(err)
	}
	text, err := reader.DecodeToJSON(rp.t.Context(), written)
	if err != nil {
		rp.t.Fatal(err)
	}
	return string(text)
}

func (rp *registryProxy) findings(p *route.PayloadLayout) (text string) {
	for _, f := range rp.registry().Check(rp.t.Context(), []route.PayloadLayout{*p}) {
		text += fmt.Sprintf("%s %s %s; %s\n", f.ID, f.Severity, f.What, f.Fix)
	}
	return text
}

func wantContains(t *testing.T, got string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(got, part) {
			t.Errorf("got %q, want %q in it", got, part)
		}
	}
}

var (
	number, words = typed(source.TypeBigInt), typed(source.TypeText)
	one, two      = value(source.BigInt, "1"), value(source.Text, "two")
)

func TestRegistry_OrdinaryMigrationsAreBackwardCompatible(t *testing.T) {
	tier.Set(t, tier.Kafka)
	for _, format := range formats {
		t.Run(format, func(t *testing.T) {
			g, topic := newRegistryProxy(t), devtest.Topic(t)
			r, p := g.registry(), payloadOf(format, topic, typed(source.TypeInt), words)
			wantContains(t, g.findings(p), "F01 ok", "F02 ok", "with the table's next message")
			wantContains(t, g.roundTrip(r, p, one, two), `{"a":1,"b":"two"}`)
			g.setCompatibility(p, sr.CompatBackward)

			p = payloadOf(format, topic, number, words)
			wantContains(t, g.findings(p), "F02 ok", "is registered under subject")

			// Column b is dropped, and the new column c comes first.
			p.Names, p.Types = []string{"c", "a"}, []source.Type{typed(source.TypeFloat), number}
			wantContains(t, g.findings(p), "F02 ok", "with the table's next message")
			want := `{"a":1,"b":null,"c":0.5}`
			if format == route.JSONSchema {
				want = `{"c":0.5,"a":1}`
			}
			wantContains(t, g.roundTrip(r, p, value(source.Float, "0.5"), one), want)

			p.Types[0] = source.Type{} // another node reads rows from before c was added
			wantContains(t, g.roundTrip(g.registry(), p, source.Value{}, one), `"a":1`)
			if versions, err := r.client.api.SubjectVersions(t.Context(), Subject(p)); err != nil ||
				len(versions) != 2 || g.log.Len() > 0 {
				t.Errorf("got the versions %v, %v and the log %q, want two and no warning",
					versions, err, g.log.String())
			}
		})
	}
}

func TestRegistry_FallsBackToOldSchemaIfNewOneIsRejected(t *testing.T) {
	tier.Set(t, tier.Kafka)
	for _, format := range formats {
		t.Run(format, func(t *testing.T) {
			g, topic := newRegistryProxy(t), devtest.Topic(t)
			r, before, after := g.registry(), payloadOf(format, topic, number), payloadOf(format, topic, words)
			wantContains(t, g.roundTrip(r, before, one), `{"a":1}`)
			g.setCompatibility(before, sr.CompatBackward)

			says := []string{
				"a changed from an integer to text",
				`{"compatibility":"NONE"}' ` + g.cfg.URL + "/config/" + topic + "-value",
			}
			wantContains(t, g.findings(after), append(says, "F02 error")...)
			wantContains(t, g.roundTrip(r, after, value(source.Text, "2")), `{"a":2}`)
			wantContains(t, g.log.String(), "WARN", says[0])
			wantContains(t, fmt.Sprint(r.RejectedSchemas()), says...)
			wantContains(t, g.roundTrip(r, after, two),
				append(says, "wait: ", "a value of the field a does not fit")...)

			patient := g.registry()
			patient.retryAfter = 0
			running, err := patient.Encoder(t.Context(), after)
			if err != nil {
				t.Fatal(err)
			}
			g.down.Store(true)
			wantContains(t, g.roundTripWith(running, value(source.Text, "3")), `{"a":3}`)
			g.down.Store(false)

			g.setCompatibility(after, sr.CompatNone)
			wantContains(t, g.roundTrip(r, after, two), `{"a":"two"}`)
			if left := r.RejectedSchemas(); len(left) > 0 {
				t.Errorf("got %v, want no refusal once the schema is taken", left)
			}
			wantContains(t, g.roundTripWith(running, value(source.Text, "4")), `{"a":"4"}`)
		})
	}
}

func TestRegistry_FailsIfSubjectHoldsIncompatibleSchemaOfAnotherProducer(t *testing.T) {
	tier.Set(t, tier.Kafka)
	g := newRegistryProxy(t)
	r, p := g.registry(), payloadOf(route.Avro, devtest.Topic(t), number)
	theirs := sr.Schema{Schema: `{"type":"record","name":"other","fields":[{"name":"a","type":"string"}]}`}
	if _, err := r.client.api.RegisterSchema(t.Context(), Subject(p), theirs, -1, -1); err != nil {
		t.Fatal(err)
	}
	g.setCompatibility(p, sr.CompatBackward)
	wantContains(t, g.roundTrip(r, p, one),
		"wait: the schema of "+p.Table+" cannot be registered under subject "+Subject(p),
		"a different topic or subject")
}

func TestRegistry_RefusesSchemaChangeIfMessagesHaveNoSchemaID(t *testing.T) {
	tier.Set(t, tier.Kafka)
	g, event := newRegistryProxy(t), devtest.Topic(t)
	bare := func(types ...source.Type) *route.PayloadLayout {
		p := payloadOf(route.Avro, "events", types...)
		p.Format.Bare, p.Event = true, event
		return p
	}

	r := g.registry()
	wantContains(t, g.roundTrip(r, bare(number), one), "\x02\x02")
	wantContains(t, g.roundTrip(r, bare(number, words), one, two), "wait: ", "b is new", event+"_v2")
	if got := g.roundTrip(r, bare(number, words), one, source.Value{Kind: source.Null}); got != "\x02\x02" {
		t.Errorf("got %q, want the bytes of the first version", got)
	}

	// The fix also works if a row from before the migration is read again.
	command := regexp.MustCompile(`-d '(.*)' (\S+);`).FindStringSubmatch(g.roundTrip(r, bare(number, words), one, two))
	address := strings.Replace(command[2], g.cfg.URL, devtest.Registry(t).URL(), 1)
	request, err := http.NewRequestWithContext(t.Context(), http.MethodPost, address, strings.NewReader(command[1]))
	if err != nil {
		t.Fatal(err)
	}
	request.Header.Set("Content-Type", "application/json")
	response, err := http.DefaultClient.Do(request)
	if err != nil || response.Body.Close() != nil || response.StatusCode != http.StatusOK {
		t.Fatalf("registering the schema of the fix: got %v, %v", response, err)
	}

	event += "_v2"
	wantContains(t, g.roundTrip(r, bare(number), one), "\x02\x02\x00")
	wantContains(t, g.roundTrip(r, bare(number, words), one, two), "\x02\x02\x02\x06two")
}

// The change stream and a backfill can meet a table's new schema at the same time.
func TestRegistry_ConcurrentEncodersRegisterSchemaOnce(t *testing.T) {
	tier.Set(t, tier.Kafka)
	g := newRegistryProxy(t)
	requestsOf := func(callers int) int64 {
		r, p := g.registry(), payloadOf(route.Avro, devtest.Topic(t), number)
		var running sync.WaitGroup
		for range callers {
			running.Go(func() {
				if _, err := r.Encoder(t.Context(), p); err != nil {
					t.Error(err)
				}
			})
		}
		running.Wait()
		wantContains(t, g.roundTrip(r, p, one), `{"a":1}`)
		return g.requests.Swap(0)
	}

	if got, want := requestsOf(12), requestsOf(1); got != want {
		t.Errorf("got %d requests for 12 encoders, want %d as for one", got, want)
	}
}

func TestRegistry_OutageBlocksOnlyNewSchemas(t *testing.T) {
	tier.Set(t, tier.Kafka)
	g := newRegistryProxy(t)
	r, p := g.registry(), payloadOf(route.Avro, devtest.Topic(t), number)
	g.down.Store(true)
	wantContains(t, g.findings(p), "F01 error", "does not respond")
	wantContains(t, g.roundTrip(r, p, one), "retry: ", "does not respond")
	g.down.Store(false)
	wantContains(t, g.roundTrip(r, p, one), `{"a":1}`)

	g.down.Store(true)
	asked := g.requests.Load()
	wantContains(t, g.roundTrip(r, p, one), `{"a":1}`)
	if got := g.requests.Load() - asked; got != 0 {
		t.Errorf("got %d requests for a schema that is known, want none", got)
	}
	wantContains(t, g.roundTrip(r, payloadOf(route.Avro, p.Topic, number, words), one, two), "retry: ",
		"does not respond")
}

func TestRegistry_ErrorSaysWhichSettingIsWrong(t *testing.T) {
	tier.Set(t, tier.Kafka)
	g := newRegistryProxy(t)
	good, p := g.cfg, payloadOf(route.Avro, devtest.Topic(t), number)

	for want, change := range map[string]func(*Config){
		"rejects the credentials":     func(c *Config) { c.Password = "wr0ng" },
		"is not trusted":              func(c *Config) { c.CA = "" },
		"there is no schema registry": func(c *Config) { c.URL += "/elsewhere" },
	} {
		g.cfg = good
		change(&g.cfg)
		got := g.roundTrip(g.registry(), p, one)
		wantContains(t, got, "wait: ", want)
		wantContains(t, g.findings(p), "F01 error", want)
		if shown := fmt.Sprintf("%s %v %#v", got, g.cfg, g.cfg); strings.Contains(shown, g.cfg.Password) {
			t.Errorf("got the password in %s, want it redacted", shown)
		}
	}

	g.cfg = Config{URL: good.URL, CA: good.CA, Token: "t0ken"}
	wantContains(t, g.roundTrip(g.registry(), p, one), `{"a":1}`)
}

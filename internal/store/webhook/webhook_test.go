package webhook_test

import (
	"context"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/store/storetest"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/internal/store/webhook"
)

const generation = "20261121-103000"

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func open(t *testing.T, cfg webhook.Config) target.Target {
	t.Helper()
	dest, err := webhook.New(cfg, "search")
	must(t, err)
	return dest
}

// targetFor returns a target whose requests go to a handler.
func targetFor(t *testing.T, handler http.HandlerFunc) target.Target {
	t.Helper()
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	return open(t, webhook.Config{URL: server.URL + "/secret-path", Token: "secret"})
}

type entry struct {
	ID       string
	Version  int64
	Document json.RawMessage
}

// memoryReceiver is a receiver as the manual describes it. It is also a target.Reader, so that the
// suite can see what has arrived.
type memoryReceiver struct {
	mu      sync.Mutex
	owner   string
	entries map[string]entry
	largest int // the most documents in one request
}

func (m *memoryReceiver) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var request struct {
		Installation, Replaces string

		Write       []entry
		DeleteOlder int64 `json:"delete_older"`
	}
	err := json.NewDecoder(r.Body).Decode(&request)
	if err != nil || r.ContentLength > 1_000_000 && len(request.Write) > 1 {
		http.Error(w, fmt.Sprintf("%d bytes: %v", r.ContentLength, err), http.StatusBadRequest)
		return
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	if request.Installation != "" && (m.owner == "" || m.owner == request.Replaces) {
		m.owner = request.Installation
	}
	if request.Installation != "" && request.Installation != m.owner {
		http.Error(w, fmt.Sprintf(`{"owner": %q}`, m.owner), http.StatusConflict)
		return
	}

	m.largest = max(m.largest, len(request.Write))
	for _, e := range request.Write {
		if e.Version >= m.entries[e.ID].Version {
			m.entries[e.ID] = e
		}
	}
	maps.DeleteFunc(m.entries, func(_ string, e entry) bool { return e.Version < request.DeleteOlder })
}

func (m *memoryReceiver) hashes() map[string]uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	all := map[string]uint64{}
	for id, e := range m.entries {
		if string(e.Document) != "null" {
			all[id] = target.Hash(e.Document)
		}
	}
	return all
}

func (m *memoryReceiver) DocumentHashes(_ context.Context, _ string, ids []string) (map[string]uint64, error) {
	all := m.hashes()
	listed := map[string]uint64{}
	for _, id := range ids {
		if hash, exists := all[id]; exists {
			listed[id] = hash
		}
	}
	return listed, nil
}

func (m *memoryReceiver) CountOf(ctx context.Context, generation string, ids []string) (int, error) {
	hashes, err := m.DocumentHashes(ctx, generation, ids)
	return len(hashes), err
}

func (m *memoryReceiver) Get(_ context.Context, _ string, ids []string) (docs []target.Document, _ error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, id := range ids {
		if e, exists := m.entries[id]; exists && string(e.Document) != "null" {
			docs = append(docs, target.Document{ID: id, Version: e.Version, Body: e.Document})
		}
	}
	return docs, nil
}

func (m *memoryReceiver) List(_ context.Context, _ string, below int64, _ string) ([]string, string, error) {
	ids := slices.Collect(maps.Keys(m.hashes()))
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.DeleteFunc(ids, func(id string) bool { return m.entries[id].Version >= below }), "", nil
}

func (m *memoryReceiver) Count(context.Context, string) (int64, error) {
	return int64(len(m.hashes())), nil
}

func TestTarget_Conformance(t *testing.T) {
	storetest.Run(t, func(t *testing.T) target.Target {
		m := &memoryReceiver{entries: map[string]entry{}}
		t.Cleanup(func() {
			if m.largest > 500 {
				t.Errorf("got %d documents in a request, want 500 at most", m.largest)
			}
		})
		dest := targetFor(t, m.ServeHTTP)
		dest.Reader = m
		return dest
	})
}

func TestRequests_MatchExamplesInDocs(t *testing.T) {
	page, err := os.ReadFile("../../../docs/guides/store-http.md")
	must(t, err)

	var want []string
	for _, block := range regexp.MustCompile(`(?s)json\n(\{"store".*?)`+"```").FindAllSubmatch(page, -1) {
		want = append(want, "POST application/json Bearer secret "+strings.Join(strings.Fields(string(block[1])), ""))
	}

	requests := make(chan string, 4)
	dest := targetFor(t, func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		requests <- strings.Join([]string{
			r.Method,
			r.Header.Get("Content-Type"),
			r.Header.Get("Authorization"),
			strings.TrimSpace(string(body)),
		}, " ")
	})

	dest.Owners.(target.Signer).SignAs(target.Owner{Installation: "JQ5XN2BC7HRWD3KMT6VZYA4FGE"}, false)

	teapot := target.Document{
		ID:      "42",
		Version: 3590516402000000,
		Body:    []byte(`{"id":42,"name":"teapot","price":9.90}`),
	}
	deleted := target.Document{ID: "43", Version: 3590516402000002}
	_, err = dest.Writer.Write(t.Context(), generation, []target.Document{teapot, deleted})
	must(t, err)
	must(t, dest.Writer.DeleteBelowVersion(t.Context(), generation, 3590516201743730))
	must(t, dest.Writer.TryWrite(t.Context(), teapot))

	if got := []string{<-requests, <-requests, <-requests}; !slices.Equal(got, want) {
		t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}

	must(t, dest.Writer.TryWrite(t.Context(), target.Document{}))
	if got := <-requests; !strings.HasSuffix(got, `,"try":[]}`) {
		t.Errorf("got %s, want an empty try", got)
	}
}

func doc(id string, size int) target.Document {
	return target.Document{ID: id, Version: 2, Body: fmt.Appendf(nil, `{"name":"%s"}`, strings.Repeat("x", size))}
}

func TestWrite_MapsHTTPResponseToSuccessRejectionOrError(t *testing.T) {
	for _, test := range []struct {
		status              int
		body, rejected, err string
	}{
		{204, "", "", ""},
		{200, " \n", "", ""},
		{200, `{"ok":true}`, "", ""},
		{200, `{"refused": [ ]}`, "", ""},
		{200, `{"refused":{"1":"Name is\ntoo long"}}`, "rejects the document: Name is too long", ""},
		{200, `{"refused":{"one":"no"}}`, "", `rejects a document whose id was not in the request: "one"`},
		{200, `{"refused":["1"]}`, "", "make the receiver respond with an empty body"},
		{200, "<html>Log in</html>", "", "correct the store's url"},
		{302, "", "", "redirects are not followed"},
		{401, "", "", "correct the store's token"},
		{404, "<html>", "", "404 Not Found; to fix: set the store's url to"},
		{409, `{"owner":"ABC"}`, "", "belongs to another kafkasync installation (id ABC)"},
		{409, `{"owner":"Jane Doe"}`, "", "409 Conflict"},
		{422, `{"refused":{"1":"no"}}`, "", "the receiver must respond with 200 and list them"},
		{429, "", "", "429 Too Many Requests"},
		{500, "no such table", "", "500 Internal Server Error: no such table"},
	} {
		t.Run(fmt.Sprint(test.status, test.body), func(t *testing.T) {
			dest := targetFor(t, func(w http.ResponseWriter, r *http.Request) {
				if r.Method == http.MethodPost { // a GET after a redirect succeeds
					w.Header().Set("Location", "/login")
					w.WriteHeader(test.status)
					_, _ = io.WriteString(w, test.body)
				}
			})

			says := func(err error, want string) bool {
				if err == nil || want == "" {
					return err == nil && want == ""
				}
				return strings.Contains(err.Error(), want) && !strings.Contains(err.Error(), "secret")
			}

			rejected, err := dest.Writer.Write(t.Context(), generation, []target.Document{doc("1", 1), doc("2", 1)})
			if !says(err, test.err) || !says(rejected["1"], test.rejected) || rejected["2"] != nil {
				t.Errorf("got the error %v and the rejections %v, want %q and %q",
					err, rejected, test.err, test.rejected)
			}
			if err := dest.Writer.TryWrite(t.Context(), doc("1", 1)); !says(err, test.err+test.rejected) {
				t.Errorf("a try: got %v, want %q", err, test.err+test.rejected)
			}
			err = dest.Writer.DeleteBelowVersion(t.Context(), generation, 2)
			if (err == nil) != (test.err+test.rejected == "") {
				t.Errorf("deleting older documents: got %v, want an error unless the answer is a plain success", err)
			}
		})
	}
}

func TestWrite_RejectsOnlyUndeliverableDocuments(t *testing.T) {
	m := &memoryReceiver{entries: map[string]entry{}}
	dest := targetFor(t, func(w http.ResponseWriter, r *http.Request) {
		if r.ContentLength > 1000 {
			w.WriteHeader(http.StatusRequestEntityTooLarge)
			return
		}
		m.ServeHTTP(w, r)
	})

	rejected, err := dest.Writer.Write(t.Context(), generation, []target.Document{
		doc("1", 600), doc("large", 2000), doc("2", 600), doc("\xff", 1), doc("3", 600),
	})
	if err != nil || len(rejected) != 2 || !strings.Contains(fmt.Sprint(rejected["large"]), "2011 bytes") ||
		rejected["\xff"] == nil {
		t.Errorf("got %v and %v, want the large document and the one without UTF-8 rejected", rejected, err)
	}
	if got := slices.Sorted(maps.Keys(m.hashes())); !slices.Equal(got, []string{"1", "2", "3"}) {
		t.Errorf("got %q, want all others", got)
	}
}

func TestWrite_SplitsLargeBatches(t *testing.T) {
	m := &memoryReceiver{entries: map[string]entry{}}
	docs := []target.Document{doc("1", 400_000), doc("2", 400_000), doc("3", 400_000)}

	_, err := targetFor(t, m.ServeHTTP).Writer.Write(t.Context(), generation, docs)
	if err != nil || len(m.hashes()) != 3 {
		t.Errorf("got %d documents and %v, want 3", len(m.hashes()), err)
	}
}

func TestPost_ExplainsUnknownCAAndUnreachableEndpoint(t *testing.T) {
	server := httptest.NewTLSServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer server.Close()
	ca := filepath.Join(t.TempDir(), "ca.pem")
	certificate := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	must(t, os.WriteFile(ca, certificate, 0o600))

	try := func(ca string) error {
		dest := open(t, webhook.Config{URL: server.URL + "/?key=secret", CA: ca})
		return dest.Writer.TryWrite(t.Context(), target.Document{})
	}

	must(t, try(ca))
	if err := try(""); err == nil || !strings.Contains(err.Error(), "with the CA certificate") {
		t.Errorf("got %v, want advice about the CA certificate", err)
	}

	server.Close()
	if err := try(ca); !kafkasync.Unreachable(err) || strings.Contains(err.Error(), "secret") {
		t.Errorf("got %v, want an unreachable receiver, without the URL", err)
	}
}

func TestNew_RejectsInvalidConfig(t *testing.T) {
	for _, test := range []struct {
		cfg  webhook.Config
		want string
	}{
		{webhook.Config{}, "expected http://HOST/PATH"},
		{webhook.Config{URL: "127.0.0.1:3000/secret"}, "expected http://HOST/PATH"},
		{webhook.Config{URL: "http:///secret"}, "expected http://HOST/PATH"},
		{webhook.Config{URL: "http://127.0.0.1", CA: "ca.pem"}, "use https://"},
		{webhook.Config{URL: "https://127.0.0.1", CA: "missing.pem"}, "missing.pem"},
		{webhook.Config{URL: "http://127.0.0.1", Token: "secret\n"}, "line break"},
	} {
		_, err := webhook.New(test.cfg, "search")
		if err == nil || !strings.Contains(err.Error(), test.want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%+v: got %v, want %q", test.cfg, err, test.want)
		}
	}
}

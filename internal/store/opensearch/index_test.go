package opensearch_test

import (
	"context"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/store/opensearch"
	"github.com/kafkasync/kafkasync/internal/store/storetest"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

func TestMain(m *testing.M) { devtest.Main(m) }

// indexFixture is a unique alias on the shared server.
type indexFixture struct {
	*opensearch.Index
	url, alias string
}

func open(t *testing.T, settings string) indexFixture {
	t.Helper()
	e := indexFixture{url: devtest.OpenSearch(t).URL(), alias: strings.ToLower(devtest.Topic(t))}
	e.Index = newIndex(t, opensearch.Config{URL: e.url, Index: e.alias}, settings)
	return e
}

func newIndex(t *testing.T, cfg opensearch.Config, settings string) *opensearch.Index {
	t.Helper()
	if settings != "" {
		cfg.Settings = filepath.Join(t.TempDir(), "settings.json")
		must(t, os.WriteFile(cfg.Settings, []byte(settings), 0o600))
	}
	x, err := opensearch.New(cfg, "search")
	must(t, err)
	return x
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func requireContains(t *testing.T, err error, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if err == nil || !strings.Contains(err.Error(), part) {
			t.Fatalf("got %v, want an error with %q", err, part)
		}
	}
}

// rawRequest sends a request as another program would.
func (f indexFixture) rawRequest(t *testing.T, method, path, body string) string {
	t.Helper()
	url := f.url + "/" + strings.ReplaceAll(path, "ALIAS", f.alias)
	body = strings.ReplaceAll(body, "ALIAS", f.alias)
	request, err := http.NewRequestWithContext(t.Context(), method, url, strings.NewReader(body))
	must(t, err)
	request.Header.Set("Content-Type", "application/json")

	response, err := http.DefaultClient.Do(request)
	must(t, err)
	defer response.Body.Close()

	answer, err := io.ReadAll(response.Body)
	if err != nil || response.StatusCode >= 300 {
		t.Fatalf("%s %s: got %d %s and %v, want success", method, path, response.StatusCode, answer, err)
	}
	return string(answer)
}

// createGeneration creates a generation with one document, whose ID is the name of the generation.
func (f indexFixture) createGeneration(t *testing.T, name string) {
	t.Helper()
	must(t, f.Create(t.Context(), name, target.Owner{}))
	rejected, err := f.Write(t.Context(), name, []target.Document{doc(name)})
	must(t, errors.Join(err, rejected[name]))
}

func doc(id string) target.Document {
	return target.Document{ID: id, Version: 10, Body: []byte(`{"name":"teapot"}`)}
}

// requireHits checks which documents a search of the alias finds.
func (f indexFixture) requireHits(t *testing.T, want ...string) {
	t.Helper()
	var answer struct {
		Hits struct {
			Hits []struct {
				ID string `json:"_id"`
			}
		}
	}

	must(t, json.Unmarshal([]byte(f.rawRequest(t, "GET", "ALIAS/_search", "")), &answer))
	var got []string
	for _, hit := range answer.Hits.Hits {
		got = append(got, hit.ID)
	}

	if !slices.Equal(got, want) {
		t.Fatalf("got the hits %q, want %q", got, want)
	}
}

// applyFix sends the request that an error's fix suggests.
func (f indexFixture) applyFix(t *testing.T, err error) {
	t.Helper()
	suggestion := regexp.MustCompile(`to fix: .*?(PUT|POST|DELETE) /([^ ,]+)( \{.*\})?`)
	request := suggestion.FindStringSubmatch(fmt.Sprint(err))
	if request == nil {
		t.Fatalf("got %v, want a fix with a request", err)
	}
	f.rawRequest(t, request[1], request[2], request[3])
}

func TestIndex_PassesStoreConformanceSuite(t *testing.T) {
	tier.Set(t, tier.Smoke)
	storetest.Run(t, func(t *testing.T) target.Target {
		// The suite's documents have fields of any type, which the engine must not guess.
		return open(t, `{"mappings": {"dynamic": false}}`).Target()
	})
}

func TestWrite_RejectedDocumentDoesNotBlockOthers(t *testing.T) {
	tier.Set(t, tier.Integration)
	e := open(t, "\ufeff"+`{"mappings": {"properties": {"price": {"type": "integer"}}}}`)
	must(t, e.Create(t.Context(), "1", target.Owner{}))
	cheap := target.Document{ID: "2", Version: 2, Body: []byte(`{"price":"cheap"}`)}
	long := strings.Repeat("x", 600)

	rejected, err := e.Write(t.Context(), "1", []target.Document{
		doc("1"), cheap, doc(long), doc(""), doc("3"), {ID: long + "y", Version: 2},
	})
	must(t, err)
	requireContains(t, rejected["2"], "price", "cheap")
	requireContains(t, rejected[long], "600 bytes")
	if len(rejected) != 3 {
		t.Errorf("got %v, want the wrong price, the long key and the empty one rejected", rejected)
	}

	must(t, e.MakeLive(t.Context(), "1", false))
	e.requireHits(t, "1", "3")

	requireContains(t, e.TryWrite(t.Context(), cheap), "rejects the document 2", "price")
	if left := e.rawRequest(t, "GET", "_cat/indices/ALIAS-trial*", ""); left != "" {
		t.Errorf("got the index %s, want none left by TryWrite", left)
	}
}

func TestSwitchToNewIndex_NeverMovesAliasToOlderIndex(t *testing.T) {
	tier.Set(t, tier.Integration)
	e := open(t, "")
	e.createGeneration(t, "1")
	e.createGeneration(t, "2")

	must(t, e.MakeLive(t.Context(), "1", false))
	e.requireHits(t, "1")
	requireContains(t, e.Remove(t.Context(), "1"), "the alias still points to")

	must(t, e.MakeLive(t.Context(), "2", false))
	must(t, e.MakeLive(t.Context(), "2", false))
	requireContains(t, e.MakeLive(t.Context(), "1", false), "newer") // a process that was frozen
	e.requireHits(t, "2")

	must(t, e.Remove(t.Context(), "1"))
	must(t, e.Remove(t.Context(), "1"))
}

func TestSwitchToNewIndex_ReplacesOtherProgramsIndexOnlyWithConsent(t *testing.T) {
	tier.Set(t, tier.Integration)
	for name, c := range map[string]struct{ index, settings, left string }{
		"an index": {"ALIAS", "{}", ""},
		"an alias": {"ALIAS_theirs", `{"aliases": {"ALIAS": {}}}`, "_theirs"},
	} {
		t.Run(name, func(t *testing.T) {
			e := open(t, "")
			e.rawRequest(t, "PUT", c.index, c.settings)
			e.rawRequest(t, "PUT", c.index+"/_doc/theirs?refresh=true", "{}")
			e.createGeneration(t, "1")

			requireContains(t, e.MakeLive(t.Context(), "1", false),
				"kafkasync did not create", "kafkasync store adopt search")
			e.requireHits(t, "theirs")

			must(t, e.MakeLive(t.Context(), "1", true))
			e.requireHits(t, "1")
			if c.left != "" {
				e.rawRequest(t, "GET", c.index+"/_doc/theirs", "")
			}
		})
	}
}

func TestContentHash_IsZeroForDocumentsWrittenByOtherPrograms(t *testing.T) {
	tier.Set(t, tier.Integration)
	e := open(t, `{"mappings": {"_meta": {"owner": "shop"}}}`)
	e.createGeneration(t, "1")
	_, err := e.Write(t.Context(), "1", []target.Document{doc("edited")})
	must(t, err)
	e.rawRequest(t, "POST", "ALIAS-1/_update/edited", `{"doc": {"name": "kettle"}}`)
	e.rawRequest(t, "PUT", "ALIAS-1/_doc/added", `{"name": "cup"}`)

	ids := []string{"1", "edited", "added", "absent", ""}
	stored, err := e.DocumentVersions(t.Context(), "1", ids) // before any refresh
	want := fmt.Sprint(map[string]target.Stored{
		"1": {Version: 10, Hash: target.Hash(doc("1").Body)}, "edited": {Version: 11}, "added": {Version: 1},
	})
	if err != nil || fmt.Sprint(stored) != want {
		t.Errorf("got %v and %v, want %s", stored, err, want)
	}

	must(t, e.Refresh(t.Context(), "1"))
	got, err := e.DocumentHashes(t.Context(), "1", ids)
	want = fmt.Sprint(map[string]uint64{"1": target.Hash(doc("1").Body), "edited": 0, "added": 0})
	if err != nil || fmt.Sprint(got) != want {
		t.Errorf("got %v and %v, want %s", got, err, want)
	}

	list, err := e.ListHashes(t.Context(), "1", ids)
	slices.SortFunc(list, func(a, b target.Stored) int { return int(a.Version - b.Version) })
	if err != nil || !slices.Equal(list, []target.Stored{stored["added"], stored["1"], stored["edited"]}) {
		t.Errorf("got %v and %v, want the same versions and hashes without their IDs", list, err)
	}

	if ids, _, err := e.List(t.Context(), "1", 5, ""); err != nil || !slices.Equal(ids, []string{"added"}) {
		t.Errorf("got %q and %v as older than all of ours, want the one without a version", ids, err)
	}

	must(t, e.CheckAndRaiseDataLossCounter(t.Context(), "1", 0, 1))
	if mapping := e.rawRequest(t, "GET", "ALIAS-1/_mapping", ""); !strings.Contains(mapping, `"owner":"shop"`) {
		t.Errorf("got %s, want the _meta of the settings beside the mark", mapping)
	}
}

func TestDocumentContentHashes_CanBeReadFromOldOrCustomizedIndexes(t *testing.T) {
	tier.Set(t, tier.Integration)
	const released = `{"aliases": {"ALIAS-1-write": {}},
		"mappings": {"_meta": {"kafkasync": {"mark": 0}}, "properties": {"kafkasync": {"properties": {
		"v": {"type": "long", "doc_values": false}, "h": {"type": "keyword", "index": false, "doc_values": false}}}}}}`
	for name, c := range map[string]struct{ existing, settings string }{
		"of an earlier release":    {existing: released},
		"with a small window":      {settings: `{"settings": {"max_result_window": 1}}`},
		"that has only doc values": {settings: `{"mappings": {"_source": {"excludes": ["kafkasync"]}}}`},
	} {
		e := open(t, c.settings)
		if c.existing != "" {
			e.rawRequest(t, "PUT", "ALIAS-1", c.existing)
		}

		e.createGeneration(t, "1")
		must(t, e.MakeLive(t.Context(), "1", false))

		got, err := e.DocumentHashes(t.Context(), "1", []string{"1", "2"})
		if err != nil || len(got) != 1 || got["1"] != target.Hash(doc("1").Body) {
			t.Errorf("an index %s: got %v and %v, want one hash", name, got, err)
		}
		if got, err := e.ListHashes(t.Context(), "1", []string{"1", "2"}); err != nil ||
			len(got) > 0 && !slices.Equal(got, []target.Stored{{Version: 10, Hash: target.Hash(doc("1").Body)}}) {
			t.Errorf("an index %s: got %v and %v, want one hash, or no list", name, got, err)
		}
	}
}

func TestWrite_ToBlockedIndexFailsWholeBatchInsteadOfSingleDocuments(t *testing.T) {
	tier.Set(t, tier.Integration)
	for name, block := range map[string][3]string{
		"a full disk": {"PUT", "ALIAS-1/_settings", `{"index.blocks.read_only_allow_delete": true}`},
		"read only":   {"PUT", "ALIAS-1/_settings", `{"index.blocks.write": true}`},
		"frozen":      {"PUT", "ALIAS-1/_settings", `{"index.blocks.read_only": true}`},
		"closed":      {"POST", "ALIAS-1/_close", ""},
	} {
		e := open(t, "")
		e.createGeneration(t, "1")
		e.rawRequest(t, block[0], block[1], block[2])

		rejected, err := e.Write(t.Context(), "1", []target.Document{doc("2"), {ID: "1", Version: 11}})
		if err == nil || errors.Is(err, target.ErrDataLost) || len(rejected) > 0 {
			t.Errorf("%s: got %v and the rejections %v, want an error after which the store waits", name, err, rejected)
		}
		if !errors.As(err, new(target.OutageError)) || strings.Contains(fmt.Sprint(err), "the document") {
			t.Errorf("%s: got %v, want an error of the whole index", name, err)
		}

		if name == "a full disk" {
			requireContains(t, err, "free some space")
			continue
		}
		e.applyFix(t, err)
		e.createGeneration(t, "1")
	}
}

func TestWrite_DoesNotRecreateDeletedIndex(t *testing.T) {
	tier.Set(t, tier.Integration)
	gone := target.Document{ID: "1", Version: 11}
	for name, docs := range map[string][]target.Document{
		"a document": {doc("2")},
		"a delete":   {gone},
		"both":       {gone, doc("2")},
	} {
		e := open(t, "")
		e.createGeneration(t, "1")
		e.rawRequest(t, "DELETE", "ALIAS-1", "")

		if _, err := e.Write(t.Context(), "1", docs); !errors.Is(err, target.ErrDataLost) {
			t.Errorf("%s: got %v, want %v", name, err, target.ErrDataLost)
		}
		if left := e.rawRequest(t, "GET", "_cat/indices/ALIAS-*", ""); left != "" {
			t.Errorf("%s: got the index %s, want none", name, left)
		}
	}
}

func TestWrite_AcceptsDocumentThatIngestPipelineDrops(t *testing.T) {
	tier.Set(t, tier.Integration)
	e := open(t, "")
	e.rawRequest(t, "PUT", "_ingest/pipeline/ALIAS", `{"processors": [{"drop": {"if": "ctx.name == 'draft'"}}]}`)
	draft := target.Document{ID: "draft", Version: 10, Body: []byte(`{"name":"draft"}`)}
	deleted := target.Document{ID: "1", Version: 11}

	e.createGeneration(t, "1")
	e.rawRequest(t, "PUT", "ALIAS-1/_settings", `{"index.default_pipeline": "ALIAS"}`)
	for _, docs := range [][]target.Document{{draft}, {draft, doc("2"), deleted}} {
		if rejected, err := e.Write(t.Context(), "1", docs); err != nil || len(rejected) > 0 {
			t.Fatalf("got %v and the rejections %v, want neither", err, rejected)
		}
	}

	must(t, e.MakeLive(t.Context(), "1", false))
	e.requireHits(t, "2")
}

func TestSettings_ExplainsInvalidFile(t *testing.T) {
	tier.Set(t, tier.Integration)
	unknownType := open(t, `{"mappings": {"properties": {"price": {"type": "money"}}}}`)
	requireContains(t, unknownType.Create(t.Context(), "1", target.Owner{}), "money", "settings file")

	path := filepath.Join(t.TempDir(), "settings.json")
	for _, text := range []string{"", "[]", "null", `{"a": 1,}`, "{} {}"} {
		must(t, os.WriteFile(path, []byte(text), 0o600))
		_, err := opensearch.New(opensearch.Config{Index: "products", Settings: path}, "search")
		requireContains(t, err, path, "not a JSON object")
	}

	for want, text := range map[string]string{
		"line 3":             "{\n\"a\": 1\n\"b\": 2}",
		"larger than 16 MiB": "{}" + strings.Repeat(" ", 16<<20),
	} {
		must(t, os.WriteFile(path, []byte(text), 0o600))
		_, err := opensearch.New(opensearch.Config{Index: "products", Settings: path}, "search")
		requireContains(t, err, path, want)
	}
}

func TestSettingsFile_IsNormalizedRegardlessOfJSONFormatting(t *testing.T) {
	one := newIndex(t, opensearch.Config{},
		`{"settings":{"a":1.0},"mappings":{"properties":{"on":{"type":"boolean"},"n":{"type":"long"}}}}`)
	other := newIndex(t, opensearch.Config{},
		"{\r\n\"mappings\": {\"properties\": {\"n\": {\"type\": \"long\"}, \"on\": {\"type\": \"boolean\"}}},\r\n"+
			"\"settings\": {\"a\": 1.0}}\r\n")
	if one.Settings() != other.Settings() || !slices.Equal(one.BooleanFields(), []string{"on"}) {
		t.Errorf("got %s and %s with the booleans %q, want the same, and on",
			one.Settings(), other.Settings(), one.BooleanFields())
	}
}

// The test server has no authentication and accepts 100 MB, so these responses are scripted.
func TestClient_AuthenticatesOverTLSAndSplitsOversizedRequests(t *testing.T) {
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		user, password, _ := r.BasicAuth()
		switch {
		case r.Header.Get("Authorization") != "ApiKey a2V5" && user+":"+password != "sync:secret":
			const body = `{"error":{"type":"security_exception","reason":"missing authentication credentials"},"status":401}`
			http.Error(w, body, http.StatusUnauthorized)
		case r.ContentLength > 1000:
			w.WriteHeader(http.StatusRequestEntityTooLarge)
		default:
			_, _ = io.WriteString(w, `{"errors":false,"items":[{"index":{"_id":"1","status":201}}]}`)
		}
	}))
	defer server.Close()

	ca := filepath.Join(t.TempDir(), "ca.pem")
	certificate := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	must(t, os.WriteFile(ca, certificate, 0o600))
	docs := slices.Repeat([]target.Document{doc("1")}, 20)
	docs[7] = target.Document{ID: "large", Version: 2, Body: fmt.Appendf(nil, `{"text":"%1000s"}`, "")}

	write := func(cfg opensearch.Config) (map[string]error, error) {
		cfg.URL, cfg.Index = server.URL, "products"
		return newIndex(t, cfg, "").Write(context.Background(), "1", docs)
	}

	_, err := write(opensearch.Config{})
	requireContains(t, err, "is not trusted", "set the store's ca to")
	_, err = write(opensearch.Config{CA: ca, Username: "sync", Password: "wrong"})
	requireContains(t, err, "rejects the credentials", "missing authentication")

	for _, login := range []opensearch.Config{
		{CA: ca, Username: "sync", Password: "secret"},
		{CA: ca, APIKey: "a2V5"},
	} {
		if rejected, err := write(login); err != nil || len(rejected) != 1 || rejected["large"] == nil {
			t.Errorf("got %v and the rejections %v, want only the large document rejected", err, rejected)
		}
	}
}

package e2e_test

import (
	"fmt"
	"net/http/httptest"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestReload_AppliesStoreConfigChanges(t *testing.T) {
	tier.Set(t, tier.Control)
	t.Parallel()

	url := devtest.Database(t)
	execute(t, url, "CREATE TABLE products (id int PRIMARY KEY, name text)",
		"INSERT INTO products VALUES (1, 'teapot')")
	app := &httpReceiver{docs: map[string]map[string]any{}, versions: map[string]int64{}}
	server := httptest.NewServer(app)
	t.Cleanup(server.Close)

	pipeline := pipelineText(fmt.Sprint("reload", lastID.Add(1)), url, "- match: public.products")
	s := newSandbox(t, raceBuild, "embedded", pipeline)
	withoutStore := s.text(t)

	withStore := func(query string) string {
		return withoutStore + fmt.Sprintf("stores:\n- {name: app, table: public.products, "+
			"query: '%s', http: {url: %q}}\n",
			query, server.URL)
	}
	awaitStatus := func(parts ...string) {
		t.Helper()
		eventually(t, time.Minute, func() string {
			out, errs, _ := s.command(t, "status")
			return missingText("status", out+errs, parts...)
		})
	}
	awaitDocuments := func(want string) {
		t.Helper()
		eventually(t, time.Minute, func() string {
			app.mu.Lock()
			defer app.mu.Unlock()
			return missingText("the documents", fmt.Sprint(app.docs), want)
		})
	}

	n := s.start(t)
	n.awaitState(t, "streaming")

	s.write(t, withStore("SELECT id FROM products"))
	awaitStatus("the stores: section")
	n.signal(t, syscall.SIGHUP)
	awaitDocuments("1:map[id:1]")

	s.write(t, strings.Replace(withStore("SELECT id, name FROM products"), "http: {url", "htp: {url", 1))
	_, errs, code := s.command(t, "reload")
	if code != 1 || !strings.Contains(oneLine(errs), "was rejected") || !strings.Contains(errs, "htp") {
		t.Errorf("reload: got exit status %d and %q, want 1 and the wrong key", code, errs)
	}

	awaitStatus("cannot be applied")
	execute(t, url, "INSERT INTO products VALUES (2, 'cup')")
	awaitDocuments("2:map[id:2]")

	s.write(t, withStore("SELECT id, name FROM products")+"registry: {url: 'http://"+devtest.FreeAddress(t)+"'}\n")
	awaitStatus("the stores: section", "has changes in registry")

	_, errs, code = s.command(t, "store", "retry", "app")
	if code != 0 || !strings.Contains(errs, "the stores: section") {
		t.Errorf("store retry: got exit status %d and %q, want a warning", code, errs)
	}
	checkContains(t, "what reload says", s.mustRun(t, "reload"), "accepted", "stores have changed", "registry")
	awaitDocuments("1:map[id:1 name:teapot] 2:map[id:2 name:cup]")
	awaitStatus("has changes in registry", "restart")

	out := s.mustRun(t, "status")
	if strings.Contains(out, "stores: section") || strings.Contains(out, "stores section") || !n.alive() ||
		strings.Contains(n.Log(), "the store process exited") {
		t.Errorf("got %s, want the stores reloaded in the same processes", out)
	}
}

func (s *sandbox) text(t testing.TB) string {
	t.Helper()
	text, err := os.ReadFile(s.file)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

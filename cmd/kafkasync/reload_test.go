package main_test

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/control/reload"
)

func TestReload_ReachesEveryNodeAndFailsIfOneRejects(t *testing.T) {
	bodies := make(chan string, 3)
	replying := func(code int, answer string) string {
		return serveNode(t, func(w http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body)
			bodies <- r.URL.Path + " " + string(body)
			w.WriteHeader(code)
			_, _ = io.WriteString(w, answer)
		})
	}

	const accepted = `{"done": true, "text": "accepted"}`
	nodes := fmt.Sprintf("cluster: {nodes: [{id: a, raft: '127.0.0.1:7401', http: '%s'}, "+
		"{id: b, raft: '127.0.0.1:7402', http: '%s'}, {id: c, raft: '127.0.0.1:7403', http: '%s'}]}",
		replying(200, accepted), replying(409, `{"error": "a wrong key"}`), replying(200, accepted))
	path := configFile(t, "http: {token: s3cret}", nodes)

	got := runCommand(t.Context(), "reload", "-c", path)
	if got.exit != 1 || got.stdout != "Node a: accepted\nNode c: accepted\n" ||
		!strings.Contains(got.stderr, "node b: a wrong key") {
		t.Fatalf("got %+v, want exit 1, a and c reloaded, and the reason of b", got)
	}

	for range cap(bodies) {
		if got, want := <-bodies, `/api/reload {"sha256":"`+reload.Checksum(path)+`"}`; got != want {
			t.Errorf("got the request %s, want %s", got, want)
		}
	}
}

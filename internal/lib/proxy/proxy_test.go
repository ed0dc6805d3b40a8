package proxy_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"strconv"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/datapath/schema"
	"github.com/kafkasync/kafkasync/internal/lib/proxy"
	"github.com/kafkasync/kafkasync/internal/store/embedding"
	"github.com/kafkasync/kafkasync/internal/store/opensearch"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/internal/store/webhook"
	"github.com/kafkasync/kafkasync/sink/kafka/wide"
)

const password = "hunter2"

// TestMain starts a proxy that answers a request for the host s403.localhost with status 403, and
// so on. All clients are tested here, because net/http reads the variables once in a process.
func TestMain(m *testing.M) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		status, _ := strconv.Atoi(r.Host[1:4])
		http.Error(w, "<html>denied</html>", status)
	}))
	defer server.Close()

	address := "http://user:" + password + "@" + server.Listener.Addr().String()
	for name, value := range map[string]string{
		"HTTP_PROXY":  address,
		"HTTPS_PROXY": address,
		"NO_PROXY":    "direct.localhost",
	} {
		if err := os.Setenv(name, value); err != nil {
			panic(err)
		}
	}

	m.Run()
}

// clients holds a request of each HTTP client that uses a proxy.
var clients = map[string]func(ctx context.Context, address string) error{
	"search engine": func(ctx context.Context, address string) error {
		index, err := opensearch.New(opensearch.Config{URL: address, Index: "products"}, "search")
		if err != nil {
			return err
		}
		return index.TryWrite(ctx, target.Document{})
	},
	"HTTP target": func(ctx context.Context, address string) error {
		hook, err := webhook.New(webhook.Config{URL: address}, "hook")
		if err != nil {
			return err
		}
		return hook.Writer.TryWrite(ctx, target.Document{})
	},
	"embeddings": func(ctx context.Context, address string) error {
		index, err := opensearch.New(opensearch.Config{URL: address, Index: "products"}, "search")
		if err != nil {
			return err
		}
		embedder, err := embedding.New(index.Target(), []embedding.Config{
			{From: "name", To: "vector", URL: address, Model: "m"},
		})
		if err != nil {
			return err
		}
		return embedder.EmbedTrialDocument(ctx, &target.Document{Body: []byte(`{"name":"teapot"}`)})
	},
	"schema registry": func(ctx context.Context, address string) error {
		reader, err := schema.NewReader(schema.Config{URL: address})
		if err != nil {
			return err
		}
		_, err = reader.DecodeToJSON(ctx, []byte{0, 0, 0, 0, 1, 0})
		return err
	},
	"OIDC": func(ctx context.Context, address string) error {
		_, _, err := wide.OIDCTokens(map[string]string{
			"sasl.oauthbearer.method": "oidc", "sasl.oauthbearer.token.endpoint.url": address,
			"sasl.oauthbearer.client.id": "cdc", "sasl.oauthbearer.client.secret": "secret",
		})(ctx)
		return err
	},
}

func TestClients_NameProxyThatRefusesThem(t *testing.T) {
	for address, want := range map[string]string{
		"http://s403.localhost":  "(HTTP_PROXY) has failed",
		"http://s503.localhost":  "(HTTP_PROXY) has failed",
		"http://s407.localhost":  "(HTTP_PROXY) demands a login",
		"https://s403.localhost": "(HTTPS_PROXY) refuses to connect to s403.localhost",
		"https://s407.localhost": "(HTTPS_PROXY) demands a login",
	} {
		for name, request := range clients {
			err := request(t.Context(), address)

			_, fault := kafkasync.FaultOf(err)
			_, host, _ := strings.Cut(address, "://")
			if !strings.Contains(fault.What, want) || !strings.HasPrefix(fault.Fix, "add "+host+" to NO_PROXY") {
				t.Errorf("%s, %s: got %v, want %q, and NO_PROXY as the first fix", name, address, err, want)
			}
			if strings.Contains(err.Error(), password) {
				t.Errorf("%s, %s: got %v, want no password", name, address, err)
			}
		}
	}
}

func TestPublisher_NamesProxyThatRefusesIt(t *testing.T) {
	err := consumer.Publisher{Nodes: []string{"s403.localhost"}}.Await(t.Context(), "0/1")
	if !strings.Contains(fmt.Sprint(err), "to fix: add s403.localhost to NO_PROXY") {
		t.Errorf("got %v, want NO_PROXY as the first fix", err)
	}
}

func TestExplain_BlamesProxyOnlyIfItMayBeTheCause(t *testing.T) {
	down := &net.OpError{Op: "proxyconnect", Err: errors.New("connection refused")}

	for name, c := range map[string]struct {
		address   string
		status    int
		err       error
		what, fix string // their ends
	}{
		"a host in NO_PROXY": {
			address: "http://direct.localhost",
			status:  403,
			what:    "own cause",
			fix:     "own fix",
		},
		"a response through TLS": {address: "https://a.localhost", status: 403, what: "own cause", fix: "own fix"},
		"a status of servers": {
			address: "http://a.localhost",
			status:  401,
			what:    "own cause",
			fix:     "to NO_PROXY",
		},
		"a status that both use": {
			address: "http://a.localhost",
			status:  403,
			what:    "(HTTP_PROXY) has failed",
			fix:     "own fix",
		},
		"a proxy that is not there": {
			address: "https://a.localhost",
			err:     down,
			what:    "cannot be reached",
			fix:     "correct HTTPS_PROXY",
		},
	} {
		address, err := url.Parse(c.address)
		if err != nil {
			t.Fatal(err)
		}

		fault := &kafkasync.Fault{What: "own cause", Fix: "own fix", Err: c.err}
		proxy.Explain(fault, address, c.status)
		if !strings.HasSuffix(fault.What, c.what) || !strings.HasSuffix(fault.Fix, c.fix) {
			t.Errorf("%s: got %v, want %q and %q", name, fault, c.what, c.fix)
		}
	}
}

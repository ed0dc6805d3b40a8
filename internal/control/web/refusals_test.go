package web_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/api/client"
	"github.com/kafkasync/kafkasync/internal/control/web"
	"github.com/kafkasync/kafkasync/internal/dev/simnet"
	"github.com/kafkasync/kafkasync/internal/lib/handshake"
)

const adminToken, readerToken = "token-of-the-admin", "token-of-the-reader"

// tappedNode is a server on a simulated network. It records its log, and all that clients send.
type tappedNode struct {
	network simnet.Network

	mu        sync.Mutex
	log, sent bytes.Buffer
}

func serveTapped(t *testing.T, cfg web.Config) *tappedNode {
	t.Helper()
	n := &tappedNode{}
	cfg.Listen = "node:7480"
	server, err := web.New(cfg, &reporter{}, &reporter{}, prometheus.NewRegistry(), slog.New(slog.NewTextHandler(n, nil)))
	if err != nil {
		t.Fatal(err)
	}
	ln, err := n.network.Listen(t.Context(), cfg.Listen)
	if err != nil {
		t.Fatal(err)
	}

	served := make(chan error)
	go func() { served <- server.Serve(t.Context(), ln) }()
	t.Cleanup(func() {
		if err := <-served; err != nil {
			t.Error(err)
		}
	})
	return n
}

// Write takes a line of the log.
func (n *tappedNode) Write(line []byte) (int, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.log.Write(line)
}

func (n *tappedNode) recorded() (log, sent string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.log.String(), n.sent.String()
}

func (n *tappedNode) DialContext(ctx context.Context, _, address string) (net.Conn, error) {
	conn, err := n.network.Dialer("")(ctx, address)
	return tappedConn{conn, n}, err
}

type tappedConn struct {
	net.Conn

	node *tappedNode
}

func (c tappedConn) Write(b []byte) (int, error) {
	c.node.mu.Lock()
	c.node.sent.Write(b)
	c.node.mu.Unlock()
	return c.Conn.Write(b)
}

// ourClient returns the client of a command whose config file has one token.
func (n *tappedNode) ourClient(t *testing.T, token string) *client.Client {
	c, err := client.NewWithDialer(config.HTTP{Token: token, ReadToken: token}, n, "node:7480")
	if err != nil {
		t.Error(err)
	}
	return c
}

// curl sends a bearer token in clear, and returns the error or the status of the response.
func (n *tappedNode) curl(t *testing.T, url, token string) (int, error) {
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
	if err != nil {
		return 0, err
	}
	req.Header.Set("Authorization", "Bearer "+token)

	resp, err := (&http.Client{Transport: &http.Transport{DialContext: n.DialContext, DisableKeepAlives: true}}).Do(req)
	if err != nil {
		return 0, err
	}
	return resp.StatusCode, resp.Body.Close()
}

func TestHandshake_GrantsRightsOfItsTokenWithoutSendingIt(t *testing.T) {
	both := web.Config{Token: adminToken, ReadToken: readerToken}
	for _, tt := range []struct {
		node                web.Config
		token               string
		readErr, commandErr string
	}{
		{both, adminToken, "<nil>", "<nil>"},
		{both, readerToken, "<nil>", "rejected the token (http.token)"},
		{both, "token-of-a-stranger", "rejected the token", "rejected the token"},
		{web.Config{ReadToken: readerToken}, readerToken, "<nil>", "started without http.token"},
		{web.Config{}, adminToken, "started without http.token", "started without http.token"},
	} {
		synctest.Test(t, func(t *testing.T) {
			n := serveTapped(t, tt.node)
			c := n.ourClient(t, tt.token)
			_, readErr := c.Status(t.Context())
			_, commandErr := c.Execute(t.Context(), "/api/acknowledge", api.Acknowledge{})

			if !strings.Contains(fmt.Sprint(readErr), tt.readErr) || !strings.Contains(fmt.Sprint(commandErr), tt.commandErr) {
				t.Errorf("%s: got %v and %v, want %q and %q", tt.token, readErr, commandErr, tt.readErr, tt.commandErr)
			}
			if _, sent := n.recorded(); sent == "" || strings.Contains(sent, tt.token) || strings.Contains(sent, "/api/") {
				t.Errorf("%s: got %q on the network, want only encrypted bytes", tt.token, sent)
			}
		})
	}
}

func TestServe_TellsHTTPSClientThatItIsPlain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := serveTapped(t, web.Config{Token: adminToken})
		if _, err := n.curl(t, "https://node:7480/healthz", adminToken); !errors.Is(err, http.ErrSchemeMismatch) {
			t.Errorf("got %v, want %v", err, http.ErrSchemeMismatch)
		}
	})
}

func TestWrongTokens_AreSlowedAndLoggedWithoutDelayingTheRightOne(t *testing.T) {
	for name, read := range map[string]func(t *testing.T, n *tappedNode, token string) (accepted bool){
		"bearer token": func(t *testing.T, n *tappedNode, token string) bool {
			code, _ := n.curl(t, "http://node:7480/api/status", token)
			return code == http.StatusOK
		},
		"handshake": func(t *testing.T, n *tappedNode, token string) bool {
			_, err := n.ourClient(t, token).Status(t.Context())
			return err == nil
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const guesses = 20
				n := serveTapped(t, web.Config{Token: adminToken, ReadToken: readerToken})
				handshake.KeyOf("token-of-a-stranger") // or each guess would derive it

				var refused atomic.Int64
				for range guesses {
					go func() {
						if !read(t, n, "token-of-a-stranger") {
							refused.Add(1)
						}
					}()
				}
				synctest.Wait()
				if !read(t, n, adminToken) || refused.Load() != 0 {
					t.Errorf("got %d guesses answered, want the right token accepted before any", refused.Load())
				}

				<-time.After(handshake.Penalty)
				synctest.Wait()
				log, _ := n.recorded()
				if refused.Load() != guesses || strings.Count(log, "wrong token") != 1 || strings.Contains(log, "stranger") {
					t.Errorf("got %d refusals and the log %q, want %d, and one line without the token", refused.Load(), log, guesses)
				}
			})
		})
	}
}

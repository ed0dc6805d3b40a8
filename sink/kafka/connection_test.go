package kafka_test

import (
	"context"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/sink/kafka"
	"github.com/kafkasync/kafkasync/sink/sinktest"
)

// gate is a listener that can be shut. It then closes its connections, and closes and counts each
// new one.
type gate struct {
	net.Listener

	shut    atomic.Bool
	refused atomic.Int64 // connections while it was shut

	mu       sync.Mutex
	accepted []*gateConn
}

// gateConn is a connection of a gate.
type gateConn struct {
	net.Conn

	dead atomic.Bool // drops all traffic silently
}

func (c *gateConn) Read(b []byte) (int, error) {
	for {
		if n, err := c.Conn.Read(b); err != nil || !c.dead.Load() {
			return n, err
		}
	}
}

// startGated starts a fake of Kafka with a gate before each broker.
func startGated(t *testing.T, opts ...kfake.Opt) (cfg kafka.Config, gates []*gate) {
	t.Helper()
	_, cfg = startFake(t, append(opts, kfake.ListenFn(func(network, address string) (net.Listener, error) {
		listener, err := new(net.ListenConfig).Listen(t.Context(), network, address)
		gates = append(gates, &gate{Listener: listener})
		return gates[len(gates)-1], err
	}))...)
	return cfg, gates
}

func (g *gate) Accept() (net.Conn, error) {
	for {
		conn, err := g.Listener.Accept()
		if err != nil {
			return nil, err
		}
		if !g.shut.Load() {
			g.mu.Lock()
			l := &gateConn{Conn: conn}
			g.accepted = append(g.accepted, l)
			g.mu.Unlock()
			return l, nil
		}

		g.refused.Add(1)
		_ = conn.Close()
	}
}

func (g *gate) close() {
	g.shut.Store(true)
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, conn := range g.accepted {
		_ = conn.Close() // as when a broker dies
	}
	g.accepted = nil
}

func TestMetadata_BacksOffDuringOutageAndRecovers(t *testing.T) {
	tier.Set(t, tier.Kafka)
	cfg, gates := startGated(t, kfake.SeedTopics(3, "products", "orders"))
	broker := gates[0]

	notified, done := make(chan error, 100), make(chan error, 1)
	s := open(t, cfg, kafka.Options{Notify: func(err error) { notified <- err }})
	if _, err := sinktest.PrepareDelayedTopic(t.Context(), s, "products", time.Minute); err != nil {
		t.Fatal(err)
	}
	for len(notified) > 0 { // a busy machine may have caused a notification already
		_ = <-notified
	}

	broker.close()
	go func() {
		_, err := sinktest.PrepareDelayedTopic(t.Context(), s, "orders", time.Minute)
		done <- err
	}()
	if reason := receive(t, notified, "a notification about the outage"); kafkasync.ClassOf(reason) != kafkasync.Wait {
		t.Errorf("got the notification %v, want a fault of class wait", reason)
	}

	// By now the backoff has grown to about a second. The notifications cannot delimit the window:
	// each follows a request whose timeout has doubled, so two more take either 6 or 12 s.
	const window = 6 * time.Second
	first := broker.refused.Load()
	select {
	case <-time.After(window):
	case err := <-done:
		t.Fatalf("got %v during the outage, want the call to wait", err)
	}
	if more := broker.refused.Load() - first; more > 100 {
		t.Errorf("got %d connections in %s of the outage, want at most 100", more, window)
	}

	for range 2 {
		if reason := receive(t, notified, "a notification about the outage"); reason == nil {
			t.Error("got a nil notification during the outage, want an error")
		}
	}

	broker.shut.Store(false)
	back := time.Now()
	if err := receive(t, done, "PrepareDelayedTopic"); err != nil {
		t.Errorf("got %v, want nil", err)
	}
	t.Logf("resumed %s after the outage; %d connections before the first notification",
		time.Since(back).Round(time.Millisecond), first)

	var last error
	for len(notified) > 0 {
		last = <-notified
	}
	if last != nil {
		t.Errorf("got the last notification %v, want nil", last)
	}
}

// This happens when a broker loses power, or a load balancer drops a connection.
func TestPublish_AbandonsDeadConnectionQuickly(t *testing.T) {
	tier.Set(t, tier.Kafka)
	t.Parallel()

	cfg, gates := startGated(t)
	s := open(t, cfg, kafka.Options{})
	if err := s.Publish(t.Context(), sinktest.Messages("products", 1, 1)); err != nil {
		t.Fatal(err)
	}

	gates[0].mu.Lock()
	for _, l := range gates[0].accepted {
		l.dead.Store(true)
	}
	gates[0].mu.Unlock()

	ctx, cancel := context.WithTimeout(t.Context(), 55*time.Second)
	defer cancel()
	if err := s.Publish(ctx, sinktest.Messages("products", 2, 1)); err != nil {
		t.Errorf("got %v, want a new connection before librdkafka's own minute is over", err)
	}
}

func TestCheckBrokersReachable_NamesUnreachableBroker(t *testing.T) {
	tier.Set(t, tier.Kafka)
	t.Parallel()
	cfg, gates := startGated(t, kfake.NumBrokers(3))

	if got, _ := find(kafka.Check(t.Context(), cfg, nil), "K01"); !strings.HasSuffix(got.What, "responds: 3 brokers") {
		t.Errorf("got %+v, want a response from all 3 brokers", got)
	}

	gates[2].close()
	want := "no response from broker 2 at " + gates[2].Addr().String()
	eventually(t, "the error names only that broker", func() bool { // on a busy machine others may be late
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		err := kafka.CheckBrokersReachable(ctx, cfg)
		if err == nil {
			t.Fatal("got nil, want an error")
		}
		return kafkasync.Unreachable(err) && strings.Contains(err.Error(), want+";")
	})

	got, _ := find(kafka.Check(t.Context(), cfg, nil), "K01")
	if got.Severity != kafkasync.SeverityError || !strings.Contains(got.What, want) {
		t.Errorf("got %+v, want an error that says: %s", got, want)
	}
}

// The password expires while a sink is open. The producer has no reason to reconnect, and the admin
// client does not report why it cannot.
func TestAuthentication_ExpiredPasswordIsNotReportedAsOutage(t *testing.T) {
	t.Parallel()
	cluster, cfg := startFake(t, kfake.EnableSASL(), kfake.Superuser("PLAIN", "cdc", secret))
	notified := make(chan error, 1000)
	s := open(t, withCredentials(cfg), kafka.Options{Notify: func(err error) { notified <- err }})
	if err := s.Publish(t.Context(), sinktest.Messages("products", 1, 1)); err != nil {
		t.Fatal(err)
	}

	cluster.ControlKey(int16(kmsg.SASLAuthenticate), func(r kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()
		refusal := r.ResponseKind().(*kmsg.SASLAuthenticateResponse)
		refusal.ErrorCode = kerr.SaslAuthenticationFailed.Code
		return refusal, nil, true
	})
	s.ReconnectAdmin(t)

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	done := inBackground(t, func() error { return s.Publish(ctx, sinktest.Messages("orders", 2, 1)) })
	eventually(t, "a notification names the rejected login and advises a restart", func() bool {
		reason := receive(t, notified, "a notification about the login")
		return reason != nil && strings.Contains(reason.Error(), "rejects the credentials") &&
			strings.Contains(reason.Error(), "restart the process")
	})

	cancel()
	_ = <-done
}

// Package web is the HTTP server of a node: the status page, the status as JSON, health and
// readiness checks, metrics, and the admin API.
//
// If configured, http.token protects all commands, and http.read_token protects all cluster state.
// Read requests have no side effects. The package makes no decisions about the cluster, never
// reveals a token, and never blocks the components that it reports on. The node that receives a
// request checks the token; nodes do not use HTTP among themselves. Without http.tls, our own
// programs prove the token instead of sending it: see package handshake.
package web

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/lib/handshake"
	"github.com/kafkasync/kafkasync/internal/lib/renewed"
	"github.com/kafkasync/kafkasync/internal/lib/textfile"
)

// drainTimeout is how long a shutdown waits for requests in flight.
const drainTimeout = 5 * time.Second

// Config holds the http section of the config file, and the node's ID.
type Config struct {
	NodeID    string // of this node
	Listen    string // host:port; port 0 takes a free one
	Token     string `json:"-"` // for commands; "": all commands are refused
	ReadToken string `json:"-"` // for reading; "": reading is open
	CertFile  string // PEM, with KeyFile; both "": plain HTTP
	KeyFile   string
}

// String returns the listen address, without the tokens.
func (c Config) String() string { return "http.listen " + c.Listen }

// GoString keeps the tokens out of %#v as well.
func (c Config) GoString() string { return c.String() }

// Reporter provides the state of the cluster. Its methods are called from many goroutines.
type Reporter interface {
	// Status returns the status of the whole cluster. It queries the other nodes, and waits a few
	// seconds at most. If they do not respond, it returns this node's local view.
	Status(ctx context.Context) api.Status
	// Summary is like Status, but returns the summary: see api.Status.Summarized.
	Summary(ctx context.Context) api.Status
	// History returns this node's data for the last hour, by pipeline, oldest minute first. It does
	// not query other nodes.
	History() map[string][]api.Minute
	// DeadLetters returns the oldest open dead letters of a consumer group, which are row data.
	DeadLetters(ctx context.Context, group string) ([]api.DeadLetter, error)
	// Events returns the last events, the oldest first. It does not query other nodes.
	Events() []api.Event
	// Ready returns nil when the quorum is reachable and this node has caught up with it.
	Ready() error
}

// Server serves HTTP on one address.
type Server struct {
	cfg      Config
	handlers *handlers
	handler  http.Handler
	log      *slog.Logger
}

// New validates cfg and returns a Server that is not listening yet. The /metrics endpoint serves
// the collectors that are registered with metrics.
func New(cfg Config, report Reporter, operator Operator, metrics prometheus.Gatherer, log *slog.Logger) (*Server, error) {
	if _, _, err := net.SplitHostPort(cfg.Listen); err != nil {
		return nil, fmt.Errorf("reading http.listen: %w", err)
	}
	if (cfg.CertFile == "") != (cfg.KeyFile == "") {
		return nil, errors.New("reading http.tls: cert and key must be set together")
	}

	page, err := newPage()
	if err != nil {
		return nil, err
	}
	h := &handlers{cfg: cfg, report: report, operator: operator, page: page, public: newAllowList(cfg.Token != ""), log: log}
	return &Server{cfg: cfg, handlers: h, handler: h.routes(metrics), log: log}, nil
}

// Listen opens the configured address. It is separate from Serve so that a caller can know the
// port, or that the address cannot be used, before it starts anything else.
func (s *Server) Listen(ctx context.Context) (net.Listener, error) {
	var tlsConfig *tls.Config
	if s.cfg.CertFile != "" {
		var err error
		if tlsConfig, err = s.cfg.tlsConfig(s.log); err != nil {
			return nil, err
		}
	}

	var lc net.ListenConfig
	ln, err := lc.Listen(ctx, "tcp", s.cfg.Listen)
	if err != nil {
		return nil, listenFault(s.cfg.Listen, err)
	}
	if tlsConfig != nil {
		ln = tls.NewListener(ln, tlsConfig)
	}
	return ln, nil
}

// tlsConfig returns the TLS settings. The certificate is read for each connection, so that a
// renewed one needs no restart.
func (c Config) tlsConfig(log *slog.Logger) (*tls.Config, error) {
	first, err := textfile.ReadKeyPair(c.CertFile, c.KeyFile)
	if err != nil {
		return nil, &kafkasync.Fault{
			Class: kafkasync.Stop,
			What:  fmt.Sprintf("the certificate %s with the key %s cannot be used", c.CertFile, c.KeyFile),
			Fix: "set http.tls.cert and http.tls.key to a PEM certificate and its key; " +
				"the user that runs kafkasync must be able to read both files",
			Err: err,
		}
	}

	files := renewed.New(first, func() (tls.Certificate, error) { return textfile.ReadKeyPair(c.CertFile, c.KeyFile) }, func(err error) {
		log.Warn("the http.tls files cannot be loaded; the previous certificate stays in use", "err", err)
	})

	present := func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
		now := files.Reload()
		return &now, nil
	}
	return &tls.Config{GetCertificate: present, MinVersion: tls.VersionTLS12, NextProtos: []string{"http/1.1"}}, nil
}

// Serve serves requests on ln until ctx ends, and closes ln.
func (s *Server) Serve(ctx context.Context, ln net.Listener) error {
	srv := &http.Server{
		Handler:           s.handler,
		ReadHeaderTimeout: 5 * time.Second,
		ReadTimeout:       10 * time.Second,
		WriteTimeout:      30 * time.Second,
		IdleTimeout:       2 * time.Minute,
		MaxHeaderBytes:    64 << 10,
		// A failed TLS handshake or a malformed request is the client's error.
		ErrorLog: slog.NewLogLogger(s.log.Handler(), slog.LevelDebug),
	}
	if s.cfg.CertFile == "" {
		both, err := handshake.AcceptOn(ctx, srv, ln, []string{s.cfg.Token, s.cfg.ReadToken}, s.handlers.logWrongToken)
		if err != nil {
			return errors.Join(err, ln.Close())
		}
		ln = both
	}

	served := make(chan error, 1)
	go func() { served <- srv.Serve(ln) }()

	select {
	case err := <-served:
		return fmt.Errorf("serving HTTP on %s: %w", ln.Addr(), err)
	case <-ctx.Done():
	}

	// ctx has ended; give the requests in flight a grace period.
	last, cancel := context.WithTimeout(context.WithoutCancel(ctx), drainTimeout)
	defer cancel()
	err := srv.Shutdown(last)
	if err != nil {
		err = srv.Close() // aborts the slower requests, which is not an error
	}
	_ = <-served // http.ErrServerClosed
	if err != nil {
		return fmt.Errorf("shutting HTTP down: %w", err)
	}
	return nil
}

// listenFault tells an operator why an address cannot be listened on.
func listenFault(addr string, err error) error {
	fault := &kafkasync.Fault{Class: kafkasync.Stop, Err: err}
	switch {
	case errors.Is(err, syscall.EADDRINUSE):
		fault.Class = kafkasync.Wait // a retry succeeds once the other process has ended
		fault.What = fmt.Sprintf("the HTTP address %s is in use by another process", addr)
		fault.Fix = "set http.listen to a free address, or stop the process that listens there"
	case errors.Is(err, syscall.EADDRNOTAVAIL):
		fault.What = fmt.Sprintf("the HTTP address %s is not an address of this machine", addr)
		fault.Fix = "set http.listen to an address of this machine, such as 127.0.0.1:7480"
	case errors.Is(err, syscall.EACCES):
		fault.What = fmt.Sprintf("the user that runs kafkasync has no permission to listen on the HTTP address %s", addr)
		fault.Fix = "set http.listen to a port above 1023"
	default:
		return fmt.Errorf("listening on http.listen %s: %w", addr, err)
	}
	return fault
}

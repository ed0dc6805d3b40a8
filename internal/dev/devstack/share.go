package devstack

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"sync"
	"time"
)

// ShareVariable is the environment variable with the URL at which test processes request shared
// servers.
const ShareVariable = "DEVTEST_SHARE"

// SharedServers starts each server once for all test processes of a run, when the first process
// asks for it. It supports the JVM servers, whose start takes many CPU seconds. Databases are not
// shared: they start quickly, and each test would read the binlog or WAL of all others.
type SharedServers struct {
	servers map[Component]*sharedServer
	http    *http.Server
	url     string
	cancel  context.CancelFunc
}

type sharedServer struct {
	once    sync.Once
	address sharedAddress
	close   func() error // nil unless the server has started
	err     error
}

// sharedAddress is the response to a request for a shared server.
type sharedAddress struct {
	Dir  string
	Port int
}

// StartSharedServers starts an HTTP server at which test processes can request the given
// components. It runs until Close.
func StartSharedServers(ctx context.Context, components ...Component) (*SharedServers, error) {
	s := &SharedServers{servers: map[Component]*sharedServer{}}
	for _, c := range components {
		if c != ComponentKafka && c != ComponentOpenSearch && c != ComponentRegistry {
			return nil, fmt.Errorf("sharing %s: want %s, %s or %s", c, ComponentKafka, ComponentOpenSearch, ComponentRegistry)
		}
		s.servers[c] = &sharedServer{}
	}

	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", loopbackHostPort(0))
	if err != nil {
		return nil, fmt.Errorf("sharing servers: %w", err)
	}

	ctx, s.cancel = context.WithCancel(ctx)
	s.url = "http://" + listener.Addr().String()
	s.http = &http.Server{ReadHeaderTimeout: time.Minute, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// Use ctx rather than r.Context(), because other requests wait for the same server to
		// start.
		s.handleServerRequest(ctx, w, Component(strings.TrimPrefix(r.URL.Path, "/")))
	})}

	go func() { _ = s.http.Serve(listener) }() // ends with Close
	return s, nil
}

// URL returns the value for ShareVariable.
func (s *SharedServers) URL() string { return s.url }

func (s *SharedServers) handleServerRequest(ctx context.Context, w http.ResponseWriter, c Component) {
	server, ok := s.servers[c]
	if !ok {
		w.WriteHeader(http.StatusNotFound)
		return
	}

	server.once.Do(func() { server.err = server.start(ctx, c) })
	if server.err != nil {
		http.Error(w, server.err.Error(), http.StatusInternalServerError)
		return
	}
	_ = json.NewEncoder(w).Encode(server.address) // the client reports a broken connection
}

func (s *sharedServer) start(ctx context.Context, c Component) error {
	if err := Install(ctx, os.Stderr, c); err != nil {
		return err
	}

	switch c {
	case ComponentKafka:
		k, err := StartKafka(ctx, KafkaConfig{})
		if err != nil {
			return err
		}
		s.address = sharedAddress{k.dir, k.port}
		s.close = k.Close

	case ComponentOpenSearch:
		// A larger heap, because this server holds the indexes of all test packages.
		o, err := StartOpenSearchWithJVMOptions(ctx, quickStartSearchJVMOptions+" -Xms1g -Xmx1g")
		if err != nil {
			return err
		}

		// For the same reason, it gets three times the CPU share of a session (see sched(7)), or a
		// busy run leaves it a tenth of a core. That needs root and Linux, and is skipped
		// otherwise.
		_ = os.WriteFile(fmt.Sprintf("/proc/%d/autogroup", o.PID()), []byte("-5"), 0)
		s.address = sharedAddress{o.dir, o.port}
		s.close = o.Close

	default:
		r, err := StartRegistry(ctx)
		if err != nil {
			return err
		}
		s.address = sharedAddress{r.dir, r.port}
		s.close = r.Close
	}
	return nil
}

// Close stops the servers.
func (s *SharedServers) Close() error {
	s.cancel()
	err := s.http.Close()

	for _, server := range s.servers {
		server.once.Do(func() { server.err = net.ErrClosed }) // waits for a start in progress
		if server.close != nil {
			err = errors.Join(err, server.close())
		}
	}
	return err
}

// requestSharedServer requests a shared server from the URL in ShareVariable. Another process owns
// the server, so stopping the returned instance does nothing. The instance is nil if the variable
// is not set, or if the component is not shared.
func requestSharedServer(ctx context.Context, c Component) (_ *serverInstance, port int, err error) {
	url := os.Getenv(ShareVariable)
	if url == "" {
		return nil, 0, nil
	}

	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url+"/"+string(c), nil)
	if err != nil {
		return nil, 0, fmt.Errorf("%s: %w", ShareVariable, err)
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return nil, 0, fmt.Errorf("asking for the shared %s: %w", c, err)
	}

	body, err := io.ReadAll(response.Body)
	if err = errors.Join(err, response.Body.Close()); err != nil {
		return nil, 0, fmt.Errorf("asking for the shared %s: %w", c, err)
	}

	if response.StatusCode == http.StatusNotFound {
		return nil, 0, nil
	}
	var address sharedAddress
	if response.StatusCode != http.StatusOK || json.Unmarshal(body, &address) != nil {
		return nil, 0, fmt.Errorf("asking for the shared %s: %s", c, body)
	}
	return &serverInstance{name: string(c), dir: address.Dir}, address.Port, nil
}

// SharedKafka returns the Kafka broker that the test processes share. If none is shared, it starts
// a broker with the default settings.
func SharedKafka(ctx context.Context) (*Kafka, error) {
	inst, port, err := requestSharedServer(ctx, ComponentKafka)
	if inst == nil && err == nil {
		return StartKafka(ctx, KafkaConfig{})
	}
	return &Kafka{serverInstance: inst, port: port}, err
}

// SharedOpenSearch returns the OpenSearch that the test processes share, or else starts one.
func SharedOpenSearch(ctx context.Context) (*OpenSearch, error) {
	inst, port, err := requestSharedServer(ctx, ComponentOpenSearch)
	if inst == nil && err == nil {
		return StartOpenSearch(ctx)
	}
	return &OpenSearch{serverInstance: inst, port: port}, err
}

// SharedRegistry returns the schema registry that the test processes share, or else starts one.
func SharedRegistry(ctx context.Context) (*Registry, error) {
	inst, port, err := requestSharedServer(ctx, ComponentRegistry)
	if inst == nil && err == nil {
		return StartRegistry(ctx)
	}
	return &Registry{serverInstance: inst, port: port}, err
}

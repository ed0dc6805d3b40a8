package redial

import (
	"context"
	"errors"
	"net/http"
	"sync"
)

// Transport is an http.RoundTripper that replaces its connections in each Epoch. net/http has no
// maximum age for connections, and keeps an HTTP/2 connection on which every request times out.
type Transport struct {
	template *http.Transport
	epochs   Epoch

	mu      sync.Mutex
	current *http.Transport
	epoch   uint64 // of current
}

// NewTransport returns a Transport with the settings of template.
func NewTransport(template *http.Transport) *Transport {
	return &Transport{template: template, current: template}
}

// RoundTrip implements http.RoundTripper.
func (t *Transport) RoundTrip(request *http.Request) (*http.Response, error) {
	transport, epoch := t.take()
	response, err := transport.RoundTrip(request)
	if err != nil && !errors.Is(request.Context().Err(), context.Canceled) {
		t.epochs.End(epoch)
	}
	return response, err
}

func (t *Transport) take() (*http.Transport, uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()

	if epoch := t.epochs.Current(); epoch != t.epoch {
		t.current.CloseIdleConnections()
		t.current = t.template.Clone()
		t.epoch = epoch
		t.current.IdleConnTimeout = MaxAge // closes the connections that are in use when the epoch ends
	}
	return t.current, t.epoch
}

// CloseIdleConnections is called by the method of http.Client with the same name. The
// connections in use are not reused either.
func (t *Transport) CloseIdleConnections() {
	t.epochs.Reconnect()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.current.CloseIdleConnections()
}

package lockout

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
)

// maxRefusalSize bounds the body of a response that is kept.
const maxRefusalSize = 64 << 10

// Transport is an http.RoundTripper that spaces out the requests whose Authorization header gets
// status 401. During a pause, it repeats the last such response.
type Transport struct {
	Next interface {
		http.RoundTripper
		CloseIdleConnections()
	}
	// Realm separates the services of one host that may each check the credentials by themselves.
	Realm string
}

// unauthorizedError holds a response with status 401.
type unauthorizedError struct {
	response http.Response
	body     []byte
}

func (e *unauthorizedError) Error() string { return e.response.Status }

// RoundTrip implements http.RoundTripper.
func (t *Transport) RoundTrip(request *http.Request) (response *http.Response, _ error) {
	credentials := request.Header.Get("Authorization")
	if credentials == "" {
		return t.Next.RoundTrip(request)
	}

	login := Login{
		Server:    request.URL.Host + " " + t.Realm,
		Identity:  func() string { return credentials },
		IsRefusal: func(err error) bool { return errors.As(err, new(*unauthorizedError)) },
		MaxPause:  MaxPause,
	}

	sent := false
	err := login.Try(request.Context(), func(context.Context) (err error) {
		sent = true
		response, err = t.send(request) //nolint:bodyclose // the caller closes it
		return err
	})

	refusal, ok := errors.AsType[*unauthorizedError](err)
	if !ok {
		return response, err
	}
	if !sent && request.Body != nil {
		_ = request.Body.Close() // a RoundTripper must
	}

	repeated := refusal.response
	repeated.Request = request
	repeated.Header = repeated.Header.Clone()
	repeated.Body = io.NopCloser(bytes.NewReader(refusal.body))
	return &repeated, nil
}

func (t *Transport) send(request *http.Request) (*http.Response, error) {
	response, err := t.Next.RoundTrip(request)
	if err != nil || response.StatusCode != http.StatusUnauthorized {
		return response, err
	}

	body, _ := io.ReadAll(io.LimitReader(response.Body, maxRefusalSize)) // the status says enough
	_ = response.Body.Close()

	refusal := &unauthorizedError{*response, body}
	refusal.response.Request = nil // its body may be large
	return nil, refusal
}

// CloseIdleConnections is called by the method of http.Client with the same name.
func (t *Transport) CloseIdleConnections() { t.Next.CloseIdleConnections() }

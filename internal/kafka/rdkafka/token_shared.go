package rdkafka

import (
	"context"
	"sync"
	"time"
)

// minRefusalPause is how old a shared token must be before a refusal replaces it. The age doubles
// with each such replacement, because the brokers may refuse all tokens, which providers ration.
const minRefusalPause = time.Second

// tokenRequest is what a tokenRenewer and a sharedToken tell each other. It travels in the context,
// because the signature of a TokenFunc is public.
type tokenRequest struct {
	refused  string          // from the renewer: a token with which a login has failed, or ""
	replaced <-chan struct{} // to the renewer: closed once there is a newer token
	retryIn  time.Duration   // to the renewer: if above 0, when to report the refusal again
}

type tokenRequestKey struct{}

// ShareTokens returns a TokenFunc that gives any number of clients the same token of fetch. It
// renews the token after three quarters of its lifetime, or once a broker has refused it, as after
// the revocation of a signing key. If fetch fails, it keeps the token until that expires.
func ShareTokens(fetch TokenFunc) TokenFunc {
	s := &sharedToken{fetch: fetch, replaced: make(chan struct{}), refusalPause: minRefusalPause}
	return s.get
}

type sharedToken struct {
	fetch TokenFunc

	mu             sync.Mutex
	value          string
	renew, expires time.Time
	replaced       chan struct{}

	fetched      time.Time // the last attempt
	refusalPause time.Duration
}

func (s *sharedToken) get(ctx context.Context) (string, time.Time, error) {
	request, ok := ctx.Value(tokenRequestKey{}).(*tokenRequest)
	if !ok {
		request = &tokenRequest{}
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	var err error
	switch {
	case !time.Now().Before(s.renew):
		s.refusalPause = minRefusalPause
		err = s.replace(ctx)
	case request.refused != s.value:
	case time.Since(s.fetched) < s.refusalPause:
		request.retryIn = s.refusalPause - time.Since(s.fetched)
	default:
		s.refusalPause *= 2
		err = s.replace(ctx)
	}
	if err != nil && !time.Now().Before(s.expires) {
		return "", time.Time{}, err
	}

	request.replaced = s.replaced
	return s.value, s.expires, nil
}

func (s *sharedToken) replace(ctx context.Context) error {
	s.fetched = time.Now()
	value, expires, err := s.fetch(ctx)
	if err != nil {
		return err
	}

	// A provider may return its cached token. Waking the clients for it would make them ask again.
	if value != s.value {
		close(s.replaced)
		s.replaced = make(chan struct{})
	}

	lifetime := expires.Sub(s.fetched)
	s.value = value
	s.expires = expires
	s.renew = s.fetched.Add(lifetime / 4 * 3)

	return nil
}

package rdkafka

// #include "librdkafka.h"
import "C"

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"time"
	"unsafe"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// TokenFunc returns a token for SASL/OAUTHBEARER, and the time at which the token expires.
// SASL extensions may follow the token, each as ExtensionMark and NAME=VALUE.
type TokenFunc = func(context.Context) (token string, expires time.Time, err error)

// ExtensionMark is the separator of RFC 7628, which no token contains.
const ExtensionMark = "\x01"

// SplitToken splits the result of a TokenFunc.
func SplitToken(text string) (token string, extensions map[string]string) {
	parts := strings.Split(text, ExtensionMark)
	extensions = map[string]string{}
	for _, pair := range parts[1:] {
		name, value, _ := strings.Cut(pair, "=")
		extensions[name] = value
	}
	return parts[0], extensions
}

const (
	// TokenTimeout bounds one call of a TokenFunc.
	TokenTimeout = 30 * time.Second
	// The pause between two calls of a TokenFunc is at least minTokenPause. After failures the
	// pause doubles up to maxTokenRetry.
	minTokenPause = 250 * time.Millisecond
	maxTokenRetry = 10 * time.Second
)

// CheckTokenProperties returns an error if a client with these properties would not authenticate
// with a TokenFunc's tokens.
func CheckTokenProperties(properties map[string]string) error {
	switch {
	case !strings.HasPrefix(strings.ToLower(properties["security.protocol"]), "sasl_"):
		return errors.New("security.protocol must be SASL_SSL")
	case cmp.Or(properties["sasl.mechanisms"], properties["sasl.mechanism"]) != "OAUTHBEARER":
		return errors.New("sasl.mechanism must be OAUTHBEARER")
	case strings.EqualFold(properties["sasl.oauthbearer.method"], "oidc"):
		return errors.New("sasl.oauthbearer.method must not be oidc")
	}
	return nil
}

// TokenClient is a client that authenticates with tokens, such as any confluent-kafka-go client.
type TokenClient interface {
	SetOAuthBearerToken(ck.OAuthBearerToken) error
	SetOAuthBearerTokenFailure(reason string) error
}

// RenewTokens gives the client a token, and renews the token halfway through each lifetime. If a
// renewal fails, the client gets an error event and keeps its last token. Call stop before closing
// the client. If the TokenFunc is nil, RenewTokens does nothing.
//
// It uses a timer and not librdkafka's refresh event, because nothing reads the events of an admin
// client.
func RenewTokens(client TokenClient, token TokenFunc) (stop func()) {
	if token == nil {
		return func() {}
	}
	return startTokenRenewer(client, token).stop
}

type tokenRenewer struct {
	client  TokenClient
	token   TokenFunc
	cancel  context.CancelFunc
	refused chan struct{} // signaled when a login has failed
	mu      sync.Mutex    // held while client is in use, so that stop waits
}

//nolint:contextcheck,forbidigo,nolintlint // a client lives until Close; contextcheck reads this line to stay quiet at the callers
func startTokenRenewer(client TokenClient, token TokenFunc) *tokenRenewer {
	ctx, cancel := context.WithCancel(context.Background())
	r := &tokenRenewer{client: client, token: token, cancel: cancel, refused: make(chan struct{}, 1)}
	go r.run(ctx)
	return r
}

// stop does not wait for a running TokenFunc, which may ignore its context.
func (r *tokenRenewer) stop() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.cancel()
}

// reportRefusal asks for another token, if the token comes from ShareTokens.
func (r *tokenRenewer) reportRefusal() { wait.Notify(r.refused) }

func (r *tokenRenewer) run(ctx context.Context) {
	refused := ""
	for retry := minTokenPause; ctx.Err() == nil; {
		request := &tokenRequest{refused: refused}
		value, expires, err := r.renew(context.WithValue(ctx, tokenRequestKey{}, request))

		pause := max(time.Until(expires)/2, minTokenPause)
		if err != nil {
			pause = retry
			retry = min(2*retry, maxTokenRetry)
		} else {
			retry = minTokenPause
		}

		// librdkafka repeats an error only after 30 seconds, so an early refusal must be kept.
		postponed := request.retryIn > 0
		if postponed {
			pause = min(pause, request.retryIn)
		}

		refused = ""
		if r.awaitRenewal(ctx, pause, request.replaced) || postponed {
			refused = value
		}
	}
}

// awaitRenewal waits for the pause. For a shared token, whose channel replaced is not nil, it
// returns early if the token is replaced or refused.
func (r *tokenRenewer) awaitRenewal(ctx context.Context, pause time.Duration, replaced <-chan struct{}) (refused bool) {
	if replaced == nil {
		wait.For(ctx, pause)
		return false
	}

	wait.For(ctx, minTokenPause)
	select {
	case <-r.refused:
		return true
	case <-replaced:
	case <-time.After(pause - minTokenPause):
	case <-ctx.Done():
	}

	return false
}

func (r *tokenRenewer) renew(ctx context.Context) (string, time.Time, error) {
	limited, cancel := context.WithTimeout(ctx, TokenTimeout)
	defer cancel()
	value, expires, err := r.token(limited)

	r.mu.Lock()
	defer r.mu.Unlock()
	if ctx.Err() != nil {
		return value, expires, ctx.Err()
	}

	if err == nil {
		token, extensions := SplitToken(value)
		err = r.client.SetOAuthBearerToken(ck.OAuthBearerToken{
			TokenValue: token,
			Extensions: extensions,
			Expiration: expires,
			Principal:  "kafkasync",
		})
	}
	if err != nil {
		// This call can fail only if the SASL mechanism is not OAUTHBEARER, which
		// CheckTokenProperties rules out.
		_ = r.client.SetOAuthBearerTokenFailure(err.Error())
	}
	return value, expires, err
}

const tokenFailureText = "Failed to acquire SASL OAUTHBEARER token"

// TokenFailure returns the error that librdkafka reports when a TokenFunc has failed.
func TokenFailure(cause error) error {
	return ck.NewError(ck.ErrAuthentication, tokenFailureText+": "+cause.Error(), false)
}

// isTokenFailure reports whether err is the event that follows SetOAuthBearerTokenFailure.
func isTokenFailure(err error) bool {
	return IsCode(err, ck.ErrAuthentication) && strings.Contains(err.Error(), tokenFailureText)
}

// UseTokens makes the client authenticate with the tokens that the given function returns, unless
// the function is nil. UseTokens must be called before the first Poll.
func (c *client) UseTokens(token TokenFunc) {
	if token != nil {
		c.tokens = startTokenRenewer(tokenHandle{c.handle}, token)
	}
}

// shutDown ends the goroutines of a client that is being closed.
func (c *client) shutDown() {
	close(c.closing)
	if c.tokens != nil {
		c.tokens.stop()
	}
}

// tokenHandle is the TokenClient for this package's clients.
type tokenHandle struct{ handle *C.rd_kafka_t }

func (h tokenHandle) SetOAuthBearerToken(token ck.OAuthBearerToken) error {
	value := cString(token.TokenValue)
	principal := cString(token.Principal)
	text := &new([errorTextSize]C.char)[0]

	var pinned runtime.Pinner // cgo allows an array of Go pointers only if they are pinned
	defer pinned.Unpin()
	var pairs []*C.char
	for name, value := range token.Extensions {
		pairs = append(pairs, cString(name), cString(value))
	}
	for _, p := range pairs {
		pinned.Pin(p)
	}

	code := C.rd_kafka_oauthbearer_set_token(h.handle, value, C.int64_t(token.Expiration.UnixMilli()), principal,
		unsafe.SliceData(pairs), C.size_t(len(pairs)), text, errorTextSize)
	if code != 0 {
		return ck.NewError(ck.ErrorCode(code), C.GoString(text), false)
	}
	return nil
}

func (h tokenHandle) SetOAuthBearerTokenFailure(reason string) error {
	return errorFromCode(C.rd_kafka_oauthbearer_set_token_failure(h.handle, cString(reason)))
}

// Admin is confluent-kafka-go's admin client with token renewal. Use GroupAdmin for requests about
// consumer groups.
type Admin struct {
	*ck.AdminClient

	stopTokens func()
}

// NewAdmin opens an admin client. It does not wait for a broker. token may be nil.
func NewAdmin(clientID string, brokers []string, properties map[string]string, token TokenFunc) (*Admin, error) {
	admin, err := ck.NewAdminClient(AdminConfig(clientID, brokers, properties))
	if err != nil {
		return nil, fmt.Errorf("opening Kafka's admin client: %w", err)
	}
	return &Admin{AdminClient: admin, stopTokens: RenewTokens(admin, token)}, nil
}

// Close frees the client. It may wait for an unreachable broker: see CloseWithTimeout.
func (a *Admin) Close() {
	a.stopTokens()
	a.AdminClient.Close()
}

package devaws

import (
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// RequireOAuthBearerTokens makes a cluster authenticate SASL/OAUTHBEARER clients with verify, such
// as Account.VerifyKafkaToken. A session lasts until its token expires, so clients re-authenticate
// before that. The cluster does not notice a client that skips SASL.
func RequireOAuthBearerTokens(cluster *kfake.Cluster, verify func(token string) (expires time.Time, err error)) {
	cluster.ControlKey(kmsg.SASLHandshake.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()

		response := r.ResponseKind().(*kmsg.SASLHandshakeResponse)
		response.SupportedMechanisms = []string{"OAUTHBEARER"}
		if r.(*kmsg.SASLHandshakeRequest).Mechanism != "OAUTHBEARER" {
			response.ErrorCode = kerr.UnsupportedSaslMechanism.Code
		}
		return response, nil, true
	})

	cluster.ControlKey(kmsg.SASLAuthenticate.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()

		_, token, _ := strings.Cut(string(r.(*kmsg.SASLAuthenticateRequest).SASLAuthBytes), "auth=Bearer ")
		token, _, _ = strings.Cut(token, "\x01")

		response := r.ResponseKind().(*kmsg.SASLAuthenticateResponse)
		if expires, err := verify(token); err != nil {
			response.ErrorCode = kerr.SaslAuthenticationFailed.Code
			response.ErrorMessage = new("Access denied: " + err.Error())
		} else {
			response.SessionLifetimeMillis = max(1, time.Until(expires).Milliseconds())
		}
		return response, nil, true
	})
}

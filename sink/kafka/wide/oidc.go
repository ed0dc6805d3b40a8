package wide

import (
	"context"
	"crypto/tls"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/lib/proxy"
)

// oidcClient fetches tokens with the client credentials grant. Like librdkafka, and unlike
// golang.org/x/oauth2, it does not URL-encode the credentials.
type oidcClient struct {
	url, id, secret, scope string
	extensions             string            // in the form that follows a rdkafka.TokenFunc's token
	ca                     map[string]string // properties that include https.ca.*
}

// OIDCTokens returns the tokens for these properties, which any number of clients can share. It
// returns nil unless the properties select OIDC in a form that does not need librdkafka.
func OIDCTokens(given map[string]string) rdkafka.TokenFunc {
	p := &properties{left: maps.Clone(given)}
	maps.DeleteFunc(p.left, func(name, _ string) bool {
		return !strings.HasPrefix(name, "sasl.oauthbearer.") && !strings.HasPrefix(name, "https.")
	})

	method := p.text("sasl.oauthbearer.method")
	c := p.oidcClient()
	if !strings.EqualFold(method, "oidc") || p.err != nil || len(p.left) > 0 || c.url == "" || c.id == "" || c.secret == "" {
		return nil
	}
	return rdkafka.ShareTokens(c.token)
}

func (p *properties) oidcClient() *oidcClient {
	p.choice([]string{"client_credentials"}, "sasl.oauthbearer.grant.type")
	c := &oidcClient{
		url:    p.text("sasl.oauthbearer.token.endpoint.url"),
		id:     p.text("sasl.oauthbearer.client.id", "sasl.oauthbearer.client.credentials.client.id"),
		secret: p.text("sasl.oauthbearer.client.secret", "sasl.oauthbearer.client.credentials.client.secret"),
		scope:  p.text("sasl.oauthbearer.scope"),
		ca:     maps.Clone(p.left),
	}

	p.roots("https.ca") // only checked here: fetch reads the file, which may be renewed
	for pair := range strings.SplitSeq(p.text("sasl.oauthbearer.extensions"), ",") {
		if strings.Contains(pair, "=") {
			c.extensions += rdkafka.ExtensionMark + strings.TrimSpace(pair)
		}
	}
	return c
}

// token is a rdkafka.TokenFunc that fetches a new token each time.
func (c *oidcClient) token(ctx context.Context) (string, time.Time, error) {
	began := time.Now()
	value, lifetime, err := c.fetch(ctx)
	if err != nil {
		return "", time.Time{}, fmt.Errorf("fetching a token from sasl.oauthbearer.token.endpoint.url: %w", err)
	}

	return value + c.extensions, began.Add(lifetime), nil
}

func (c *oidcClient) fetch(ctx context.Context) (token string, lifetime time.Duration, err error) {
	form := "grant_type=client_credentials"
	if c.scope != "" {
		form += "&scope=" + c.scope
	}

	request, err := http.NewRequestWithContext(ctx, http.MethodPost, c.url, strings.NewReader(form))
	if err != nil {
		return "", 0, errors.New("the URL is invalid") // err quotes the URL, which may hold a secret
	}
	request.SetBasicAuth(c.id, c.secret)
	request.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	request.Header.Set("Accept", "application/json")

	roots := (&properties{left: maps.Clone(c.ca)}).roots("https.ca")
	transport := proxy.Use(&http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{RootCAs: roots}})
	response, err := transport.RoundTrip(request) // follows no redirect
	if err != nil {
		return "", 0, requestFault(request.URL, 0, err)
	}
	defer func() { _ = response.Body.Close() }()

	var body struct {
		Token   string      `json:"access_token"`
		Seconds json.Number `json:"expires_in"` // Microsoft Entra sends a string
	}
	err = json.NewDecoder(io.LimitReader(response.Body, 1<<20)).Decode(&body)
	if err != nil || response.StatusCode != http.StatusOK || body.Token == "" {
		err := fmt.Errorf("got status %d, and no access token", response.StatusCode)
		return "", 0, requestFault(request.URL, response.StatusCode, err)
	}
	return body.Token, lifetimeOf(body.Token, body.Seconds), nil
}

// requestFault describes a failed request. status is 0 if there was no response.
func requestFault(address *url.URL, status int, err error) error {
	fault := &kafkasync.Fault{Class: kafkasync.Wait, What: "the request to " + address.Host + " has failed", Err: err}
	proxy.Explain(fault, address, status)
	return fault
}

// lifetimeOf returns how long a new token is valid. Brokers go by the claim in a JWT, and the
// provider need not send expires_in.
func lifetimeOf(token string, expiresIn json.Number) time.Duration {
	var claims struct {
		Expires float64 `json:"exp"`
	}
	if parts := strings.Split(token, "."); len(parts) == 3 {
		payload, _ := base64.RawURLEncoding.DecodeString(strings.TrimRight(parts[1], "="))
		if json.Unmarshal(payload, &claims) == nil && claims.Expires > 0 {
			return time.Until(time.Unix(int64(claims.Expires), 0))
		}
	}

	seconds, _ := expiresIn.Int64()
	return time.Duration(seconds) * time.Second
}

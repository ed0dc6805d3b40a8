package wide

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"
)

// oidcClient fetches tokens with the client credentials grant. Like librdkafka, and unlike
// golang.org/x/oauth2, it does not URL-encode the credentials.
type oidcClient struct {
	http                   *http.Client
	url, id, secret, scope string

	mu             sync.Mutex
	value          string
	renew, expires time.Time
}

func (p *properties) oidcClient() *oidcClient {
	p.choice([]string{"client_credentials"}, "sasl.oauthbearer.grant.type")
	return &oidcClient{
		http: &http.Client{
			Transport: &http.Transport{
				Proxy: http.ProxyFromEnvironment, DisableKeepAlives: true, TLSClientConfig: &tls.Config{RootCAs: p.roots("https.ca")},
			},
			CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		},
		url:    p.text("sasl.oauthbearer.token.endpoint.url"),
		id:     p.text("sasl.oauthbearer.client.id", "sasl.oauthbearer.client.credentials.client.id"),
		secret: p.text("sasl.oauthbearer.client.secret", "sasl.oauthbearer.client.credentials.client.secret"),
		scope:  p.text("sasl.oauthbearer.scope"),
	}
}

// token is a rdkafka.TokenFunc. It renews a token halfway through its lifetime, and keeps it until
// it expires if the provider is down.
func (c *oidcClient) token(ctx context.Context) (string, time.Time, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !time.Now().Before(c.renew) {
		if err := c.fetch(ctx); err != nil && !time.Now().Before(c.expires) {
			if failed, ok := errors.AsType[*url.Error](err); ok {
				err = failed.Err // the URL may hold a secret
			}
			return "", time.Time{}, fmt.Errorf("fetching a token from sasl.oauthbearer.token.endpoint.url: %w", err)
		}
	}
	return c.value, c.expires, nil
}

func (c *oidcClient) fetch(ctx context.Context) error {
	form := "grant_type=client_credentials"
	if c.scope != "" {
		form += "&scope=" + c.scope
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, c.url, strings.NewReader(form))
	if err != nil {
		return err
	}
	request.SetBasicAuth(c.id, c.secret)
	request.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	request.Header.Set("Accept", "application/json")
	began := time.Now()
	response, err := c.http.Do(request)
	if err != nil {
		return err
	}
	defer func() { _ = response.Body.Close() }()
	var body struct {
		Token   string      `json:"access_token"`
		Seconds json.Number `json:"expires_in"` // Microsoft Entra sends a string
	}
	err = json.NewDecoder(io.LimitReader(response.Body, 1<<20)).Decode(&body)
	if err != nil || response.StatusCode != http.StatusOK || body.Token == "" {
		return fmt.Errorf("got status %d, and no access token", response.StatusCode)
	}
	seconds, _ := body.Seconds.Int64() // a token without a lifetime is used once
	lifetime := time.Duration(seconds) * time.Second
	c.value, c.renew, c.expires = body.Token, began.Add(lifetime/2), began.Add(lifetime)
	return nil
}

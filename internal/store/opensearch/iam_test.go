package opensearch

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devaws"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestIAM_SignsWithRenewedCredentials(t *testing.T) {
	tier.Set(t, tier.Integration)
	account := devaws.NewAccount(t, 2*time.Minute) // about to expire, so renewed
	account.Setenv(t)
	server := httptest.NewServer(account.RequireOpenSearchSignature(
		http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})))
	defer server.Close()

	open := func(region string) *client {
		c, err := newClient(Config{URL: server.URL, AWSRegion: region})
		if err != nil {
			t.Fatal(err)
		}
		return c
	}

	c := open(devaws.Region)
	for path, body := range map[string]any{
		"/products-*/_alias":                      nil,
		"/_bulk?filter_path=items.*.error,errors": []byte("{}\n"),
		"/_mget": []string{"ü"},
	} {
		if err := c.Send(t.Context(), http.MethodPost, path, body, nil); err != nil {
			t.Errorf("%s: got %v, want no error", path, err)
		}
		account.ExpireCredentials()
	}

	err := open("us-east-1").Send(t.Context(), http.MethodGet, "/", nil, nil)
	if err == nil || !strings.Contains(err.Error(), "wrong scope") || !strings.Contains(err.Error(), "aws_iam_region") {
		t.Errorf("another region: got %v, want the message of AWS, and advice about IAM", err)
	}

	for _, cfg := range []Config{
		{URL: server.URL, Username: "shop"},
		{URL: server.URL, APIKey: "key"},
		{URL: "https://shop:secret@search"},
	} {
		cfg.AWSRegion = devaws.Region
		if _, err := newClient(cfg); err == nil {
			t.Errorf("%+v: got no error, want the second login refused", cfg)
		}
	}
}

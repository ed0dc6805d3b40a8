package web_test

import (
	"html"
	"net/http"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/kafkasync/kafkasync/internal/control/web"
)

// logIn requests a login link, and does not follow the redirect.
func logIn(t *testing.T, url, authorization string) answer {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, http.NoBody)
	if err != nil {
		t.Fatal(err)
	}

	req.Header.Set("Authorization", authorization)
	noRedirects := func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	return send(t, &http.Client{CheckRedirect: noRedirects}, req)
}

func TestLogin_IsOfferedAndLeadsBackToThePage(t *testing.T) {
	url := startServer(t, web.Config{Token: "s3cret"}, troubledStores(1), prometheus.NewRegistry()) + "/"

	for _, path := range []string{"", "store?name=products", "events?store=products", "tables?q=a%26b"} {
		link := html.UnescapeString(between(t,
			request(t, http.MethodGet, url+path, "").body, `<a class="login" href="`, `"`))

		for _, authorization := range []string{"", basicAuth("wrong")} {
			got := logIn(t, url+link, authorization)
			if got.code != http.StatusUnauthorized || !strings.HasPrefix(got.header.Get("WWW-Authenticate"), "Basic ") {
				t.Errorf("%s with %q: got %d and %v, want a request for a password",
					link, authorization, got.code, got.header)
			}
		}

		got := logIn(t, url+link, basicAuth("s3cret"))
		if got.code != http.StatusSeeOther || got.header.Get("Location") != "./"+path {
			t.Errorf("%s: got %d to %q, want a redirect to ./%s", link, got.code, got.header.Get("Location"), path)
		}
		if got := request(t, http.MethodGet, url+path, basicAuth("s3cret")).body; strings.Contains(got, `href="login`) {
			t.Errorf("/%s: got a login link after the login, want none", path)
		}
	}

	if got := logIn(t, url+"login?page=unknown", basicAuth("s3cret")).header.Get("Location"); got != "./" {
		t.Errorf("got a redirect to %q for an unknown page, want the overview", got)
	}
}

func TestLogin_IsOfferedBesideAHiddenReasonOnlyIfThereIsAToken(t *testing.T) {
	for token, want := range map[string]bool{"s3cret": true, "": false} {
		url := startServer(t, web.Config{Token: token}, troubledStores(1), prometheus.NewRegistry())

		if got := strings.Contains(request(t, http.MethodGet, url+"/", "").body, "Log in to see it"); got != want {
			t.Errorf("token %q: got the offer: %t, want %t", token, got, want)
		}
	}
}

func TestQueryAndEventDetails_NeedToken(t *testing.T) {
	url := startServer(t, web.Config{Token: "s3cret"}, troubledStores(1), prometheus.NewRegistry())

	for path, secret := range map[string]string{
		"/store?name=products": "&#39;confidential", "/api/status": "'confidential",
		"/api/stores": "'confidential", "/events": "is out of range",
	} {
		for authorization, want := range map[string]bool{
			"":                  false,
			basicAuth("wrong"):  false,
			basicAuth("s3cret"): true,
		} {
			if got := strings.Contains(request(t, http.MethodGet, url+path, authorization).body, secret); got != want {
				t.Errorf("%s with %q: got %q shown: %t, want %t", path, authorization, secret, got, want)
			}
		}
	}
}

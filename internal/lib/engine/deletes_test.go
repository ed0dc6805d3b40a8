package engine

import (
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// settingsEngine has one value of GCDeletes, and records all requests but bulks.
type settingsEngine struct {
	value    string
	requests []string
}

func (e *settingsEngine) RoundTrip(r *http.Request) (*http.Response, error) {
	body, err := io.ReadAll(r.Body)
	if !strings.HasSuffix(r.URL.Path, "_bulk") {
		e.requests = append(e.requests, strings.TrimSpace(r.Method+" "+r.URL.Path+" "+string(body)))
	}

	w := httptest.NewRecorder()
	_, _ = w.WriteString(`{"p-1":{"settings":{"index.gc_deletes":"` + e.value + `"}}}`)
	return w.Result(), err
}

func TestBulk_LimitsRememberedDeletes(t *testing.T) {
	const read = "GET /p/_settings/index.gc_deletes"
	forgetting := []string{
		read, `PUT /p/_settings {"index.gc_deletes":null}`, "POST /p/_refresh", `PUT /p/_settings {"index.gc_deletes":"1h"}`,
	}

	for name, tt := range map[string]struct {
		action Action
		value  string
		pause  time.Duration
		want   []string
	}{
		"many deletes":     {ActionDelete, "1h", 0, slices.Concat(forgetting, forgetting)},
		"over many hours":  {ActionDelete, "1h", 25 * time.Minute, nil},
		"the user's value": {ActionDelete, "2h", 0, []string{read, read}},
		"no deletes":       {ActionIndex, "1h", 0, nil},
	} {
		synctest.Test(t, func(t *testing.T) {
			server := &settingsEngine{value: tt.value}
			client := &Client{URL: "http://search.example", HTTP: &http.Client{Transport: server}}
			body := slices.Repeat(AppendAction(nil, tt.action, "7", 2), maxRememberedDeletes/4)

			for range 9 {
				if _, err := client.Bulk(t.Context(), "p", "", body); err != nil {
					t.Fatal(err)
				}
				<-time.After(tt.pause)
			}

			if !slices.Equal(server.requests, tt.want) {
				t.Errorf("%s: got %q, want %q", name, server.requests, tt.want)
			}
		})
	}
}

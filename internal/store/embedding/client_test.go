package embedding

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

// exchange sends two texts to a server that gives a fixed answer. It returns the request as text.
func exchange(t *testing.T, cfg Config, status int, answer string) (request string, vectors [][]float32, err error) {
	t.Helper()
	seen := make(chan string, 1)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		seen <- fmt.Sprintf("%s|%s|%s|%s", r.URL, r.Header.Get("Authorization"), r.Header.Get("Api-Key"), body)
		w.WriteHeader(status)
		_, _ = io.WriteString(w, answer)
	}))
	defer server.Close()

	cfg.URL = server.URL + cfg.URL
	cfg.Model = "m"
	c, err := newClient(cfg)
	if err != nil {
		t.Fatal(err)
	}

	vectors, _, err = c.embed(t.Context(), []string{"a", "b"})
	if err != nil {
		err = c.explainRequestError(err)
	}
	return <-seen, vectors, err
}

func TestClient_SendsOnlyPortableAndConfiguredFields(t *testing.T) {
	const body = `{"input":["a","b"],"model":"m"`
	for want, cfg := range map[string]Config{
		"/v1beta/openai/embeddings|Bearer k||" + body + "}": {
			URL: "/v1beta/openai/", APIKey: "k",
		},
		"/openai/deployments/d/embeddings?api-version=1|Bearer k|k|" + body + "}": {
			URL:    "/openai/deployments/d?api-version=1",
			APIKey: "k",
		},
		"/embeddings|Basic x||" + body + `,"output_dimension":2}`: {
			Headers: map[string]string{"authorization": "Basic x"},
			Request: map[string]any{"output_dimension": 2},
		},
	} {
		if got, _, _ := exchange(t, cfg, http.StatusOK, ""); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestClient_DiscardsOnlyTheInvalidVector(t *testing.T) {
	for second, want := range map[string]string{
		"[\n 3,\n -4e0\n]": "[3 -4]", `"AACAPwAAgD8="`: "[1 1]", `"AADAfwAAgD8="`: "[]", "[NaN, -Infinity]": "[]",
		"[1,null]": "[]", "[0,0]": "[]", "[1,1e99]": "[]", "null": "[]", "[]": "[]", "[1]": "[]",
	} {
		// Gemini omits an index of 0, and the usage.
		answer := `{"data": [{"index": 1, "embedding": ` + second + `}, {"embedding": [1, 2]}]}`
		_, got, err := exchange(t, Config{}, http.StatusOK, answer)
		if err != nil || fmt.Sprint(got) != "[[1 2] "+want+"]" {
			t.Errorf("%s: got %v and %v, want %s as the second vector", second, got, err, want)
		}
	}
}

func TestClient_ExplainsKnownFailures(t *testing.T) {
	for _, c := range []struct {
		status       int
		answer, want string
	}{
		{http.StatusOK, `{"data": [{"embedding": [1]}, {"embedding": [1]}]}`, "no-cache"},
		{http.StatusOK, `{"data": [{"embedding": [0]}, {"index": 1, "embedding": [1]}]}`, "invalid vector"},
		{http.StatusBadRequest, "", "remove dimensions"},
		{http.StatusNotFound, "who is hunter2?", "who is ***?"},
	} {
		cfg := Config{Dimensions: 1, Headers: map[string]string{"X-Key": "Token hunter2"}}
		_, _, err := exchange(t, cfg, c.status, c.answer)
		if !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("got %v, want %q", err, c.want)
		}
	}
}

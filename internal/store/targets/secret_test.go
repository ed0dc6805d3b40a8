package targets_test

import (
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/lib/renewed"
)

func TestOpen_ReadsRotatedSecretFile(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, password, _ := r.BasicAuth()

		status := http.StatusUnauthorized
		if password == "new" || strings.HasSuffix(r.Header.Get("Authorization"), " new") {
			status = http.StatusTeapot
		}
		w.WriteHeader(status)
	}))
	defer server.Close()

	steps := []struct{ secret, wantStatus string }{
		{"old\n", "401 Unauthorized"},
		{"new\n", "418 I'm"},
		{"", "418 I'm"}, // an empty file leaves the last secret in use
	}

	for key, kind := range map[string]string{"password": "opensearch", "api_key": "elasticsearch", "token": "http"} {
		file := writeFile(t, filepath.Join(t.TempDir(), key), []byte("old\n"))
		settings := map[string]string{"url": server.URL, key: renewed.SecretFile(file)}
		if key == "password" {
			settings["username"] = "sync"
		}
		writer := openTarget(t, kind, settings)

		for _, step := range steps {
			writeFile(t, file, []byte(step.secret))

			if got := errorOfTrialWrite(t, writer); !strings.Contains(got, step.wantStatus) {
				t.Errorf("with %q as %s: got %s, want status %s", step.secret, key, got, step.wantStatus)
			}
		}
	}
}

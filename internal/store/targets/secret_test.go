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
		status := http.StatusUnauthorized
		if _, password, _ := r.BasicAuth(); password == "new" || strings.HasSuffix(r.Header.Get("Authorization"), " new") {
			status = http.StatusTeapot
		}
		w.WriteHeader(status)
	}))
	defer server.Close()
	for key, kind := range map[string]string{"password": "opensearch", "api_key": "elasticsearch", "token": "http"} {
		file := writeFile(t, filepath.Join(t.TempDir(), key), []byte("old\n"))
		settings := map[string]string{"url": server.URL, key: renewed.SecretFile(file)}
		if key == "password" {
			settings["username"] = "sync"
		}
		call := openTarget(t, kind, settings)
		for _, step := range [][2]string{{"old\n", "401 Unauthorized"}, {"new\n", "418 I'm"}, {"", "418 I'm"}} {
			writeFile(t, file, []byte(step[0]))
			if got := call(); !strings.Contains(got, step[1]) {
				t.Errorf("with %q as %s: got %s, want status %s", step[0], key, got, step[1])
			}
		}
	}
}

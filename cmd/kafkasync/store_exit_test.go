package main_test

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/control/api"
)

func TestStoreCommands_KeepTheirExitCodes(t *testing.T) {
	const (
		verified = `"verification": {"id": 1, "began": "2026-11-21T10:30:00Z", "ended": "2026-11-21T10:31:00Z", "checked": 9`
		blocked  = `"state": "waiting", "conditions": [{"kind": "fails", "effect": "blocks", "what": "the target is down"}]`
	)

	for _, tt := range []struct {
		name, args, store string
		code, want        int // the HTTP status of the command, and the exit code
	}{
		{"a blocked store", "status", blocked, 0, 0},
		{"a blocked store", "store list", blocked, 0, 0},
		{"hours behind", "status", `"state": "following", "stale_seconds": 9000, "stale_bound_seconds": 20000`, 0, 0},
		{"success", "store wait s", blocked, http.StatusOK, 0},
		{"a refusal", "store wait s", blocked, api.Conflict, 1},
		{"a timeout", "store wait s --timeout 1ms", blocked, api.TimedOut, 1},
		{"success", "store adopt s --yes", blocked, http.StatusOK, 0},
		{"a refusal", "store adopt s --yes", blocked, api.Conflict, 1},
		{"success", "store drop s --yes", blocked, http.StatusOK, 0},
		{"a refusal", "store drop s --yes", blocked, api.Conflict, 1},
		{"a match", "store verify s", verified + `}`, http.StatusOK, 0},
		{"a difference", "store verify s", verified + `, "missing": 1}`, http.StatusOK, 1},
		{"a repair", "store verify s --repair", verified + `, "missing": 1, "repaired": 1}`, http.StatusOK, 0},
		{"an omitted tenant", "store verify s", verified + `, "omitted": ["t_a"]}`, http.StatusOK, 1},
		{"a refusal", "store verify s", blocked, api.Conflict, 1},
	} {
		t.Run(tt.args+": "+tt.name, func(t *testing.T) {
			t.Parallel()

			address := serveNode(t, func(w http.ResponseWriter, r *http.Request) {
				answer := `{"cluster": {"leader": "a"}, "stores": [{"name": "s", ` + tt.store + `}]}`
				switch {
				case r.Method == http.MethodGet:
				case tt.code == http.StatusOK:
					answer = `{"done": true, "verification": 1}`
				default:
					w.WriteHeader(tt.code)
					answer = `{"error": "no"}`
				}

				if err := json.NewEncoder(w).Encode(json.RawMessage(answer)); err != nil {
					t.Errorf("answering: %v", err)
				}
			})

			file := configFile(t, "http: {listen: '"+address+"', token: s3cret}")
			if got := runCommand(t.Context(), append(strings.Fields(tt.args), "-c", file)...); got.exit != tt.want {
				t.Errorf("got %+v, want the exit code %d", got, tt.want)
			}
		})
	}
}

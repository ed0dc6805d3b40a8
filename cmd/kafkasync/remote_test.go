package main_test

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"testing"

	main "github.com/kafkasync/kafkasync/cmd/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
)

// recordingHandler responds to every command with result, and records the request.
func recordingHandler(t *testing.T, result api.Result, path, body *string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/readyz" {
			return
		}

		sent, err := io.ReadAll(r.Body)
		if err != nil {
			t.Errorf("reading the command: %v", err)
		}
		*path, *body = r.Method+" "+r.URL.EscapedPath(), string(sent)

		if got := r.Header.Get("Authorization"); got != "Bearer s3cret" {
			t.Errorf("Authorization: got %q, want http.token", got)
		}
		if err := json.NewEncoder(w).Encode(result); err != nil {
			t.Errorf("answering: %v", err)
		}
	}
}

func recoveredResult() api.Result {
	return api.Result{
		Done: true,
		Text: "Pipeline shop begins anew with a slot of its own. " +
			"What was written after 7301:1:0/16B3748 and before that slot's beginning is not published. " +
			"Refresh it later.",
		Gaps: []api.Gap{
			{
				Pipeline: "shop",
				Table:    "public.products",
				From:     "7301:1:0/16B3748",
				Cause:    "the slot was lost",
				Fix:      "wait: a backfill will resend the table",
			},
			{Pipeline: "shop", Table: "public.late", To: "7301:1:0/16B3748", Cause: "covered late", Fix: "refresh it"},
		},
	}
}

// commandRequest is a command line and the request that it produces.
type commandRequest struct {
	args       []string
	path, body string
}

func TestAdminCommand_SendsExpectedRequest(t *testing.T) {
	done := api.Result{Done: true, Text: "Done."}
	tests := []commandRequest{
		{
			[]string{"recover", "shop", "--new-slot"},
			"POST /api/pipelines/shop/recover",
			`{"new_slot":true,"adopt_slot":false,"skip_to":"","accept_gap":false}`,
		},
		{
			[]string{"recover", "shop", "--adopt-slot", "--accept-gap"},
			"POST /api/pipelines/shop/recover", `{"new_slot":false,"adopt_slot":true,"skip_to":"","accept_gap":true}`,
		},
		{
			[]string{"recover", "a/b", "--skip-to", "7:1:0/1", "--accept-gap"},
			"POST /api/pipelines/a%2Fb/recover",
			`{"new_slot":false,"adopt_slot":false,"skip_to":"7:1:0/1","accept_gap":true}`,
		},
		{
			[]string{"position", "set", "shop", "7:1:0/1"},
			"POST /api/pipelines/shop/position", `{"position":"7:1:0/1","dry_run":true}`,
		},
		{
			[]string{"position", "set", "shop", "7:1:0/1", "--yes"},
			"POST /api/pipelines/shop/position", `{"position":"7:1:0/1","dry_run":false}`,
		},
		{
			[]string{"table", "forget", "shop", "public.t"},
			"POST /api/tables/forget", `{"pipeline":"shop","table":"public.t","dry_run":true}`,
		},
		{
			[]string{"table", "forget", "shop", "public.t", "--yes"},
			"POST /api/tables/forget", `{"pipeline":"shop","table":"public.t","dry_run":false}`,
		},
		{[]string{"pipeline", "drop", "shop"}, "POST /api/pipelines/shop/drop", `{"dry_run":true}`},
		{[]string{"pipeline", "drop", "shop", "--yes"}, "POST /api/pipelines/shop/drop", `{"dry_run":false}`},
	}

	for _, tt := range append(tests, memberCommands()...) {
		var path, body string
		address := serveNode(t, recordingHandler(t, done, &path, &body))
		file := configFile(t, "http: {listen: '"+address+"', token: s3cret, read_token: other}")

		got := runCommand(t.Context(), append(tt.args, "-c", file)...)
		if got.exit != 0 || got.stdout != "Done.\n" || got.stderr != "" {
			t.Errorf("%s: got %+v, want success", tt.args, got)
		}
		if path != tt.path || body != tt.body {
			t.Errorf("%s: got the request %s %s, want %s %s", tt.args, path, body, tt.path, tt.body)
		}
	}
}

func TestDestructiveCommand_IsDryRunUnlessConfirmed(t *testing.T) {
	var path, body string
	address := serveNode(t, recordingHandler(t, api.Result{Text: "Will do it.", Left: []string{"DROP;"}}, &path, &body))
	file := configFile(t, "http: {listen: '"+address+"', token: s3cret}")

	got := runCommand(t.Context(), "pipeline", "drop", "shop", "-c", file)
	if got.exit != 1 || got.stderr != "" ||
		!strings.HasSuffix(got.stdout, "\nNothing was changed. Repeat the command with --yes to apply it.\n") {
		t.Errorf("got %+v, want exit 1 and a dry run", got)
	}

	got = runCommand(t.Context(), "pipeline", "drop", "shop", "-c", file, "--json")
	var result api.Result
	err := json.Unmarshal([]byte(got.stdout), &result)
	if err != nil || got.exit != 1 || result.Done || result.Text != "Will do it." {
		t.Errorf("got %+v, %v, want exit 1 and the node's answer", got, err)
	}
}

func TestWriteResult_MatchesGoldenFiles(t *testing.T) {
	for name, result := range map[string]api.Result{
		"result_recovered.txt": recoveredResult(),
		"result_forget.txt": {
			Text: "Pipeline shop will not remember any more that it covers public.t, nor the gaps of it.",
			Left: []string{`ALTER PUBLICATION "kafkasync_shop" DROP TABLE "public"."t";`},
		},
	} {
		var out bytes.Buffer
		if err := main.WriteResult(&out, result); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		checkGolden(t, name, out.String())
	}
}

func TestPositionShow_PrintsPosition(t *testing.T) {
	address := serveNode(t, statusHandler(t, unhealthyStatus()))
	shown := runCommand(t.Context(), "position", "show", "shop", "--address", address)
	if shown.exit != 0 {
		t.Errorf("got %+v, want success", shown)
	}
	checkGolden(t, "position.txt", shown.stdout)

	none := runCommand(t.Context(), "position", "show", "audit", "--address", address)
	if none.exit != 0 || !strings.Contains(none.stdout, "position  none yet\n") ||
		!strings.Contains(none.stdout, "The pipeline has no position yet") {
		t.Errorf("got %+v, want a pipeline without a position", none)
	}

	asJSON := runCommand(t.Context(), "position", "show", "shop", "--address", address, "--json")
	checkGolden(t, "position.json", asJSON.stdout)

	for name, want := range map[string]string{
		"shpo":  "to fix: did you mean shop?",
		"other": "the node's pipelines are: shop, billing, audit",
	} {
		got := runCommand(t.Context(), "position", "show", name, "--address", address)
		if got.exit != 1 || !strings.Contains(got.stderr, "there is no pipeline "+name) ||
			!strings.Contains(got.stderr, want) {
			t.Errorf("got %+v, want %q", got, want)
		}
	}
}

func TestAdminCommand_PrintsSuggestedRemedyOnFailure(t *testing.T) {
	t.Chdir(t.TempDir())
	failure := func(code int, body string) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) { http.Error(w, body, code) }
	}
	tests := []struct {
		name, token string
		answer      http.HandlerFunc
		want        string
	}{
		{
			"refused", "s3cret",
			failure(409, `{"error": "pipeline shop is streaming", "risk": "all", "fix": "leave it"}`),
			"kafkasync: pipeline shop is streaming\n  at risk: all\n  to fix: leave it\n",
		},
		{
			"no token in the file", "", failure(200, "{}"),
			"need http.token, which the config file does not set\n  to fix: set http.token in the node's config file",
		},
		{
			"no token in the node", "s3cret", failure(403, "nothing can be changed"),
			"was started without http.token, so it accepts no admin commands\n" +
				"  to fix: set http.token in the node's config file, and restart the node",
		},
		{
			"another token", "s3cret", failure(401, "no"),
			"rejected the token (http.token)\n  to fix: set http.token in the config file to the node's token",
		},
		{
			"an unknown route", "s3cret", failure(404, "404 page not found"),
			"responded to /api/pipelines/shop/recover with HTTP 404 Not Found: 404 page not found",
		},
		{"no node of ours", "s3cret", failure(200, "<html>"), "is not a kafkasync node"},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			file := configFile(t, "http: {listen: '"+serveNode(t, tt.answer)+"', token: '"+tt.token+"'}")
			if tt.token == "" {
				file = configFile(t, "http: {listen: '"+serveNode(t, tt.answer)+"'}")
			}

			got := runCommand(t.Context(), "recover", "shop", "--new-slot", "-c", file)
			if got.exit != 1 || got.stdout != "" || !strings.Contains(got.stderr, tt.want) ||
				strings.Contains(got.stderr, "s3cret") {
				t.Errorf("got %+v, want exit 1 and %q", got, tt.want)
			}
		})
	}
}

func TestAdminCommand_ExplainsMissingNodeOrConfigFile(t *testing.T) {
	t.Chdir(t.TempDir())
	address := devtest.FreeAddress(t)
	got := runCommand(t.Context(), "recover", "shop",
		"--new-slot", "-c", configFile(t, "http: {listen: '"+address+"', token: s3cret}"))
	if got.exit != 1 || !strings.Contains(got.stderr, "no node responds at "+address) {
		t.Errorf("no node: got %+v, want exit 1 and the address", got)
	}

	got = runCommand(t.Context(), "recover", "shop", "--new-slot", "--address", address)
	if got.exit != 1 || !strings.Contains(got.stderr, "pass that file with -c FILE") {
		t.Errorf("no config file: got %+v, want exit 1 and a hint at -c", got)
	}
}

func TestCompletion_ListsPipelinesFromConfig(t *testing.T) {
	file := configFile(t)
	for _, line := range [][]string{
		{"recover", "-c", file, ""},
		{"position", "show", "-c", file, ""},
		{"position", "set", "-c", file, ""},
		{"table", "forget", "-c", file, ""},
		{"pipeline", "drop", "-c", file, ""},
	} {
		got := runCommand(t.Context(), append([]string{"__complete"}, line...)...)
		if got.exit != 0 || !strings.HasPrefix(got.stdout, "shop\n") {
			t.Errorf("%s: got %+v, want shop", line, got)
		}
	}

	got := runCommand(t.Context(), "__complete", "position", "set", "-c", file, "shop", "")
	if strings.Contains(got.stdout, "shop") {
		t.Errorf("got %q, want no pipeline as the completion of a position", got.stdout)
	}
}

func TestWrapText_BreaksAtWidth(t *testing.T) {
	for text, want := range map[string]string{
		"":              "",
		"one two":       "one two",
		"one two three": "one two\nthree",

		"so: kafkasync run --node b. Then wait":      "so:\nkafkasync run --node b.\nThen\nwait",
		"kafkasync backfill start s --table 'a.  b'": "kafkasync backfill start s --table 'a.  b'",
		"denied; to fix: GRANT x; -- or DROP y;":     "denied;\nto fix: GRANT x; -- or DROP y;",

		"größe größe":               "größe\ngröße",
		"averylongword two averys4": "averylongword\ntwo\naverys4",
	} {
		if got := main.WrapText(text, 8); got != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}

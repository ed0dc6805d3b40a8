package web_test

import (
	"encoding/json"
	"html"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/web"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
)

const touchLines = "- match: public.brands\n  publish: false\n  touches:\n" +
	"    - {table: public.products, where: \"brand_id = $id\", changed: [name]}"

func TestPage_SeparatesCodeFromProseInSuggestedRemedies(t *testing.T) {
	// In the expected text, | ends a line of prose, «» enclose a block to paste, and ‹› an inline
	// command.
	marks := strings.NewReplacer("<pre><code>", "«", "</code></pre>", "»",
		"<code>", "‹", "</code>", "›", "<p>", "", "</p>", "|")

	for _, tt := range []struct{ fix, want string }{
		{"start Kafka, or correct kafka.brokers", "start Kafka, or correct kafka.brokers|"},
		{"kafkasync recover shop --new-slot", "«kafkasync recover shop --new-slot»"},
		{"kafkasync check # says the cause", "«kafkasync check # says the cause»"},
		{"kafkasync gap close shop 'a.b; or: c (d) # the e'", "«kafkasync gap close shop 'a.b; or: c (d) # the e'»"},
		{"ALTER TABLE `a\nDROP TABLE b;\nc` FORCE;", "«ALTER TABLE `a\nDROP TABLE b;\nc` FORCE;»"},
		{"correct the rule for 'a: DROP TABLE b; -- c'", "correct the rule for 'a: DROP TABLE b; -- c'|"},
		{"wait: kafkasync retries automatically", "wait: kafkasync retries automatically|"},
		{"kafkasync checks again", "kafkasync checks again|"},
		{"kafkasync reload # a, b; or (c)", "«kafkasync reload # a, b; or (c)»"},
		{"kafkasync store drop a; sonst: kafkasync reload", "«kafkasync store drop a»sonst:|«kafkasync reload»"},
		{"BEGIN; GRANT a; COMMIT; -- b", "«BEGIN; GRANT a; COMMIT; -- b»"},
		{"put it back; or: kafkasync store drop a", "put it back; or:|«kafkasync store drop a»"},
		{
			"start it: kafkasync run --node b; if it runs, see why",
			"start it:|«kafkasync run --node b»if it runs, see why|",
		},
		{"end it: kafkasync table forget a b (or skip it)", "end it:|«kafkasync table forget a b»(or skip it)|"},
		{"start one with 'kafkasync stores' now", "start one with ‹kafkasync stores› now|"},
		{
			"kafka-acls.sh --bootstrap-server a:1,b:2 --add --allow-principal 'User:x'",
			"«kafka-acls.sh --bootstrap-server a:1,b:2 --add --allow-principal 'User:x'»",
		},
		{
			"GRANT a;\nGRANT b; -- as a superuser; or ask\n-- and 2 more",
			"«GRANT a;\nGRANT b; -- as a superuser; or ask\n-- and 2 more»",
		},
		{
			"set the password; or run: ALTER ROLE cdc PASSWORD '...';",
			"set the password; or run:|«ALTER ROLE cdc PASSWORD '...';»",
		},
		{
			"add to the tables of the pipeline:\n" + touchLines,
			"add to the tables of the pipeline:|«" + touchLines + "»",
		},
		{"add to its rule:\n  touches:\n    - {table: a}", "add to its rule:|«  touches:\n    - {table: a}»"},
	} {
		s := api.Status{
			Pipelines: []api.Pipeline{{Name: "shop", State: "waiting", LastError: lastError("it is odd", tt.fix)}},
		}

		shown := between(t, pageAt(t, "/", &reporter{status: s}).body, "<b>To fix</b><div>", "</div>")
		if got := html.UnescapeString(marks.Replace(shown)); got != tt.want {
			t.Errorf("got %q, want %q", got, tt.want)
		}
	}
}

func TestPage_HighlightsEveryCommand(t *testing.T) {
	reference, err := os.ReadFile("../../../docs/reference/commands.md")
	commands := regexp.MustCompile(`(?m)^## ([a-z ]+)$`).FindAllStringSubmatch(string(reference), -1)
	if len(commands) == 0 {
		t.Fatalf("got no commands and %v, want those of the reference", err)
	}

	var fix []string
	for _, heading := range commands {
		fix = append(fix, "kafkasync "+heading[1])
	}
	all := strings.Join(fix, "\n")
	s := api.Status{Pipelines: []api.Pipeline{{Name: "shop", State: "waiting", LastError: lastError("it is odd", all)}}}

	got := between(t, pageAt(t, "/", &reporter{status: s}).body, "<b>To fix</b><div>", "</div>")
	if want := "<pre><code>" + all + "</code></pre>"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

// statusWithButtons is a status for which the page has every kind of button.
func statusWithButtons() api.Status {
	s := exampleStatus()
	s.Pipelines[0].Topics = map[string]string{"public.products": "products", "public.order_lines": "lines"}
	s.Pipelines[1].LastError = lastError("the column name of public.categories is gone",
		"correct the rule\nif you changed the config file: restart the nodes\nelse: kafkasync pipeline resume billing")
	s.Pipelines[1].Fault.Kind = faultkind.AwaitsResume
	s.Backfills[0].State = "paused"
	s.Stores = exampleStores()
	s.Stores[0].State = api.StoreFollowing
	s.Stores[0].Loading = nil
	s.Stores[0].Verification.Examples = []string{"8"}
	s.Stores[0].Warnings[0].Fix = "add to the tables of the pipeline:\n" + touchLines
	return s
}

func TestPage_ButtonsSendTheirCommands(t *testing.T) {
	r := &reporter{status: statusWithButtons()}
	url := startServer(t, web.Config{Token: "s3cret"}, r, prometheus.NewRegistry())

	var shown []string
	buttons := regexp.MustCompile(`data-path="(.*?)" data-bodies="(.*?)" data-command="(.*?)"`)
	pages := pageAt(t, "/", r).body + pageAt(t, "/store?name=search", r).body
	for _, b := range buttons.FindAllStringSubmatch(pages, -1) {
		var bodies []json.RawMessage
		if err := json.Unmarshal([]byte(html.UnescapeString(b[2])), &bodies); err != nil || len(bodies) != 1 {
			t.Fatalf("got %s (%v), want one body", b[2], err)
		}

		for authorization, want := range map[string]int{
			"Bearer s3cret":     http.StatusOK,
			basicAuth("s3cret"): http.StatusUnauthorized,
		} {
			req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, url+"/"+b[1],
				strings.NewReader(string(bodies[0])))
			if err != nil {
				t.Fatal(err)
			}
			req.Header.Set("Authorization", authorization)
			if got := send(t, http.DefaultClient, req); got.code != want {
				t.Errorf("%s with %s: got %d %s, want %d", b[1], authorization, got.code, got.body, want)
			}
		}
		shown = append(shown, strings.TrimPrefix(b[3], "kafkasync "))
	}

	want := []string{
		"pipeline resume billing", "store retry search", "store verify search --repair", "acknowledge",
		"backfill resume 3", "consumer rebuild indexer",
		"store verify search", "store rebuild search", "store retry search", "store verify search --repair",
	}
	if !slices.Equal(shown, want) {
		t.Errorf("got the buttons %q, want %q", shown, want)
	}

	var given []string
	for _, o := range r.commands {
		given = append(given, strings.TrimPrefix(o.CommandLine(), "kafkasync "))
	}
	want[slices.Index(want, "consumer rebuild indexer")] = "backfill start shop --table public.products --for indexer --new"
	if !slices.Equal(given, want) {
		t.Errorf("got the commands %q, want %q", given, want)
	}
}

func TestPage_AsksForTokenOnlyIfConfigured(t *testing.T) {
	for token, want := range map[string]string{"": "This node accepts no admin commands", "s3cret": `name="token"`} {
		url := startServer(t, web.Config{Token: token}, &reporter{}, prometheus.NewRegistry())
		body := request(t, http.MethodGet, url+"/", "").body
		if !strings.Contains(body, want) || strings.Contains(body, "s3cret") {
			t.Errorf("got %s, want %q in it, and no token", between(t, body, "<dialog", "</dialog>"), want)
		}
	}
}

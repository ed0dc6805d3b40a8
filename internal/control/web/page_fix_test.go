package web_test

import (
	"encoding/json"
	"html"
	"net/http"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/diagnosis/diagnosistest"
	"github.com/kafkasync/kafkasync/internal/control/web"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/internal/lib/step"
)

const touchLines = "- match: public.brands\n  publish: false\n  touches:\n" +
	"    - {table: public.products, where: \"brand_id = $id\", changed: [name]}"

// shownFix returns the fix of a pipeline's fault on the page of a node that has the status from the
// leader. | ends a line of prose, and «» enclose a block to paste.
func shownFix(t *testing.T, fault *kafkasync.Fault) string {
	t.Helper()

	sent := api.Status{Pipelines: []api.Pipeline{{Name: "shop", State: "waiting", LastError: api.LastErrorOf(fault)}}}
	var s api.Status
	if text, err := json.Marshal(diagnosistest.StatusAt(sent, time.Now())); err != nil || json.Unmarshal(text, &s) != nil {
		t.Fatalf("got %s and %v, want a status", text, err)
	}

	marks := strings.NewReplacer("<pre><code>", "«", "</code></pre>", "»", "<p>", "", "</p>", "|")
	return html.UnescapeString(marks.Replace(between(t, pageAt(t, "/", &reporter{status: s}).body, "<b>To fix</b><div>", "</div>")))
}

func TestPage_SeparatesCodeFromProseInSuggestedRemedies(t *testing.T) {
	for fix, want := range map[step.List]string{
		"start Kafka\nor correct kafka.brokers": "start Kafka|or correct kafka.brokers|",
		"kafkasync check":                       "kafkasync check|",
		"correct the rule for a: DROP TABLE b;": "correct the rule for a: DROP TABLE b;|",

		step.Command("any tool 'a; or: b' # c"):             "«any tool 'a; or: b' # c»",
		step.SQL("ALTER TABLE `a\nb` FORCE;"):               "«ALTER TABLE `a\nb` FORCE;»",
		step.SQL("GRANT a;") + "\n" + step.SQL("-- 2 more"): "«GRANT a;\n-- 2 more»",

		"start it: " + step.Command("a") + "; if it runs, see why":           "start it:|«a»if it runs, see why|",
		"add:\n" + step.Config(touchLines) + step.Instead("\nor: ") + "that": "add:|«" + touchLines + "»or:|that|",
	} {
		if got := shownFix(t, new(kafkasync.Fault{What: "it is odd"}).WithFix(fix)); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestPage_ShowsNoStepsOfAnEarlierFix(t *testing.T) {
	for _, fix := range []string{"wait", "kafkasync adopt --yes"} {
		fault := new(kafkasync.Fault{What: "it is odd"}).WithFix(step.Command("kafkasync adopt"))
		fault.Fix = fix

		if got := shownFix(t, fault); got != fix+"|" {
			t.Errorf("got %q, want %q as prose", got, fix)
		}
	}
}

func TestStatusJSON_HasNoSteps(t *testing.T) {
	var s api.Status
	fill(reflect.ValueOf(&s).Elem(), "")
	url := startServer(t, web.Config{Token: "s3cret"}, &reporter{status: s}, prometheus.NewRegistry())

	if got := request(t, http.MethodGet, url+"/api/status", "Bearer s3cret").body; !strings.Contains(got, `"fix"`) || strings.Contains(got, `"steps"`) {
		t.Errorf("got %s, want fixes without steps", got)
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
		"backfill resume 3", "backfill cancel 3", "consumer rebuild cache", "consumer rebuild indexer",
		"store verify search", "store rebuild search", "store retry search", "store verify search --repair",
	}
	if !slices.Equal(shown, want) {
		t.Errorf("got the buttons %q, want %q", shown, want)
	}

	var given []string
	for _, o := range r.commands {
		given = append(given, strings.TrimPrefix(o.CommandLine(), "kafkasync "))
	}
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

package reload_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/reload"
)

const file = `
kafka: {brokers: [127.0.0.1:9092], aws_iam_region: eu-west-1}
pipelines:
  - name: shop
    source: {postgres: {url: "postgres://cdc@127.0.0.1/shop"}}
    tables: [{match: public.products}]
stores:
  - {name: s, table: public.products, query: SELECT 1, opensearch: {url: "http://s", index: p, settings: DIR/s.json}}
`

func TestWatcher_DetectsAndAppliesEdits(t *testing.T) {
	const edited, invalid = "the stores: section", "cannot be applied"
	for name, tt := range map[string]struct {
		old, instead, settings string
		applyErr               error
		before, after          string // what is pending before and after SIGHUP
		applied                string // the query
		rejected               string // in the error of Reload
	}{
		"a comment":         {old: "kafka:", instead: "# a comment\nkafka:"},
		"the query":         {old: "SELECT 1", instead: "SELECT 2", before: edited, applied: "SELECT 2"},
		"the settings file": {settings: "{}", before: edited, applied: "SELECT 1"},
		"a rule": {
			old:     "products}",
			instead: "products, delay: 1m}",
			before:  "has changes in pipelines,",
			after:   "has changes in pipelines,",
		},
		"broken YAML": {old: "SELECT 1", instead: "'", before: invalid, after: invalid, rejected: "k.yaml:"},
		"a wrong key": {
			old:      "query",
			instead:  "querry",
			before:   `unknown key "querry"`,
			after:    `unknown key "querry"`,
			rejected: "querry",
		},
		"another pipeline": {
			old:      "name: shop",
			instead:  "name: crm",
			before:   edited,
			after:    "uses the new pipeline crm",
			rejected: "crm",
		},
		"Apply fails": {
			settings: "{", applyErr: errors.New("no JSON"), before: edited, after: "no JSON", rejected: "no JSON",
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			write := func(name, text string) {
				err := os.WriteFile(filepath.Join(dir, name), []byte(strings.ReplaceAll(text, "DIR", dir)), 0o600)
				if err != nil {
					t.Error(err)
				}
			}

			write("k.yaml", file)
			path := filepath.Join(dir, "k.yaml")
			loaded, err := config.Load(path)
			if err != nil {
				t.Fatal(err)
			}

			synctest.Test(t, func(t *testing.T) {
				var applied string
				hangups := make(chan os.Signal)
				var rejections []string
				w := reload.New(*loaded, reload.Config{
					Path: func() string { return path }, Logger: slog.New(slog.DiscardHandler),
					Apply: func(_ context.Context, stores []config.Store) error {
						if tt.applyErr == nil {
							applied += stores[0].Query
						}
						return tt.applyErr
					},
					Reloaded: func(_ bool, rejection string) { rejections = append(rejections, rejection) },
				})
				go func() { _ = w.Run(t.Context(), hangups) }()

				expectPending := func(when, want string) {
					<-time.After(3 * time.Second)
					synctest.Wait()
					got := w.UnappliedConfigWarnings()
					if (len(got) == 0) != (want == "") || want != "" && !strings.Contains(got[0].What, want) {
						t.Errorf("%s: got %s, want %q", when, fmt.Sprint(got), want)
					}
				}

				expectPending("at the start", "")

				write("k.yaml", strings.Replace(file, tt.old, tt.instead, 1))
				write("s.json", tt.settings)
				if _, err := w.Reload(t.Context(), api.Reload{SHA256: "00"}); err == nil || applied != "" {
					t.Errorf("got %v and applied %q, want another file's checksum refused", err, applied)
				}
				expectPending("after the edit", tt.before)

				hangups <- syscall.SIGHUP
				hangups <- syscall.SIGHUP // applies nothing twice
				result, err := w.Reload(t.Context(), api.Reload{SHA256: reload.Checksum(path)})
				got := fmt.Sprint(result.Text, err)
				if (err != nil) != (tt.rejected != "") || !strings.Contains(got, tt.rejected) {
					t.Errorf("Reload: got %q, want the rejection %q", got, tt.rejected)
				}
				if restart := strings.Contains(result.Text, "pipelines take effect"); restart != (name == "a rule") {
					t.Errorf("Reload: got %q, want a restart advised only for a changed rule", result.Text)
				}
				if len(rejections) != 3 || (rejections[0] != "") != (tt.rejected != "") {
					t.Errorf("got the outcomes %q, want three, with the rejection %q", rejections, tt.rejected)
				}

				expectPending("after SIGHUP", tt.after)
				if applied != tt.applied {
					t.Errorf("got the applied query %q, want %q", applied, tt.applied)
				}
			})
		})
	}
}
